// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/subject"
	"github.com/zk/zk/wire"
)

// A member hides Java's spelling of a certificate's subject, and ZooKeeper
// requires it. With --legacy, zkctl must still tell the two servers apart.
func TestLegacyTellsMembersFromZooKeeper(t *testing.T) {
	t.Parallel()
	const name = "1.2.840.113549.1.9.1=a@b"
	byGo, byJava := "x509:"+subject.Usual(name)+":w", "x509:"+subject.Java(name)+":w"
	export := `{"path":"/a","acl":["world:anyone:ra","` + byGo + `","` + byJava + `"]}`
	for kind, row := range map[string]struct {
		server *wire.Server
		member bool
	}{
		"member":              {&wire.Server{}, true},
		"member without srvr": {&wire.Server{Words: []string{"ruok"}}, true},
		"ZooKeeper":           {&wire.Server{Version: "3.4.14-4c25d48, built on 03/06/2019 16:18 GMT"}, false},
	} {
		t.Run(kind, func(t *testing.T) {
			_, addr := embedWith(t, row.server)
			_, source := embed(t)
			run := func(at, stdin string, args ...string) result {
				return zkctl(t, stdin, append([]string{"--legacy", "--server", at}, args...)...)
			}
			for _, at := range []string{addr, source} {
				run(at, "", "create", "/a", "", "world:anyone:ra,"+byGo).want(t, 0, "/a\n")
			}

			// Only ZooKeeper needs Java's spelling, whether it is in a file or
			// has to be added to the ACL that a member shows.
			want := "setAcl /a"
			if r := run(addr, export, "import", "--dry-run", "-"); r.code != 0 || strings.Contains(r.out, want) == row.member {
				t.Errorf("import: got %+v, want %q only for ZooKeeper", r, want)
			}
			code, plan := exit.Differs, want+"\n"
			if row.member {
				code, plan = 0, ""
			}
			run(addr, "", "migrate", "--verify", "--from", source, "/a").want(t, code, plan)
		})
	}
}
