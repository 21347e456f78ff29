// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/util/subject"
	"github.com/zk/zk/wire"
)

// The ACL entries for one certificate, and an export that has both of them.
var (
	byGo          = "x509:" + subject.Usual("1.2.840.113549.1.9.1=a@b") + ":w"
	byJava        = "x509:" + subject.Java("1.2.840.113549.1.9.1=a@b") + ":w"
	bothSpellings = `{"path":"/a","acl":["world:anyone:ra","` + byGo + `","` + byJava + `"]}`
)

// A member hides Java's spelling of a certificate's subject, and ZooKeeper
// requires it. With --legacy, zkctl must still tell the two servers apart.
func TestLegacyTellsMembersFromZooKeeper(t *testing.T) {
	t.Parallel()
	for kind, row := range map[string]struct {
		server *wire.Server
		member bool
	}{
		"member":                      {&wire.Server{}, true},
		"member without srvr":         {&wire.Server{Words: []string{"ruok"}}, true},
		"member with its own version": {&wire.Server{Version: "3.9.3-zk-acme"}, true},
		"ZooKeeper":                   {&wire.Server{Version: "3.4.14-4c25d48, built on 03/06/2019 16:18 GMT"}, false},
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
			if r := run(addr, bothSpellings, "import", "--dry-run", "-"); r.code != 0 || strings.Contains(r.out, want) == row.member {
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

// The session uses up the only connection that the server allows, so srvr gets
// no answer.
func TestLegacyDoesNotGuessTheKindOfServer(t *testing.T) {
	t.Parallel()
	m, addr := embedWith(t, &wire.Server{Limits: wire.Limits{PerAddress: 1}})
	s, err := m.Session(t.Context())
	must(t, err)
	entry := zk.ACL{Scheme: "x509", ID: subject.Usual("1.2.840.113549.1.9.1=a@b"), Perm: zk.PermWrite}
	anyone := zk.ACL{Scheme: "world", ID: "anyone", Perm: zk.PermRead | zk.PermAdmin}
	_, err = s.Do(t.Context(), zk.OpCreate("/a", nil, zk.Persistent).WithACL(anyone, entry))
	must(t, err)
	r := zkctl(t, bothSpellings, "--legacy", "--server", addr, "import", "--dry-run", "-")
	if r.code == 0 || !strings.Contains(r.err, "whether the server is zk or ZooKeeper") {
		t.Errorf("got %+v, want an error that says that the kind of server is unknown", r)
	}
}
