// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"
)

// The Java client and kazoo authenticate with SASL (WP-45, WP-46, WP-48,
// WP-49).
func TestClientsAuthenticateWithSASL(t *testing.T) {
	if *against != "zk" {
		t.Skip("SKIPPED: Debian's ZooKeeper is not set up for SASL here")
	}
	t.Parallel()
	const module = "org.apache.zookeeper.server.auth.DigestLoginModule required"
	page := must(os.ReadFile("../../../docs/zookeeper/client-bindings.md"))(t)
	users := must(wire.ParseJAAS(regexp.MustCompile(`(?ms)^Server \{.*?^\};`).Find(page), ""))(t)
	users["zoë"], users["quoted"], users["root"] = "pässword", `€ "a\b",`, "r"

	m := must(zk.Open(t.Context(), zk.Config{}))(t)
	defer m.Close()
	acl := []zk.ACL{{Perm: zk.PermAll, Scheme: "sasl", ID: "alice"}, {Perm: zk.PermRead, Scheme: "sasl", ID: "zoë"}}
	must(must(m.Session(t.Context()))(t).Do(t.Context(), zk.OpCreate("/private", nil, 0).WithACL(acl...)))(t)
	serve := func(required bool) string {
		s := &wire.Server{Member: m, SASL: wire.SASL{Users: users, SuperUsers: []string{"root"}, Required: required}}
		l := must(net.Listen("tcp", "127.0.0.1:0"))(t)
		go s.Serve(l)
		t.Cleanup(func() { s.Close() })
		if err := s.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		return l.Addr().String()
	}
	optional, required := serve(false), serve(true)

	var javaArgs, kazooArgs []string
	var jaas, javaWant, kazooWant string
	for i, row := range []struct{ addr, user, password, want string }{
		{optional, "alice", users["alice"], "read with sasl"},
		{optional, "bob", users["bob"], "denied with sasl"},
		{optional, "zoë", users["zoë"], "read with sasl"},
		{optional, "quoted", users["quoted"], "denied with sasl"},
		{optional, "root", users["root"], "read with sasl"},
		{optional, "alice", "wrong", "rejected"},
		{optional, "unknown", "wrong", "rejected"},
		{optional, "-", "", "denied"},
		{required, "alice", users["alice"], "read with sasl"},
		{required, "alice", "wrong", "rejected"},
		{required, "-", "", "rejected"},
	} {
		section := "-"
		if row.user != "-" {
			section = fmt.Sprint("Client", i)
			jaas += fmt.Sprintf("%s { %s username=%q password=%q; };\n", section, module, row.user, row.password)
		}
		javaArgs, javaWant = append(javaArgs, row.addr, section), javaWant+row.want+"\n"
		if row.addr != required || row.want != "rejected" { // kazoo 2.8 does not know the code -124, and its thread dies
			kazooArgs, kazooWant = append(kazooArgs, row.addr, row.user, row.password), kazooWant+row.want+"\n"
		}
	}
	run := func(t *testing.T, want, name string, args ...string) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*bound)
		defer cancel()
		var stderr strings.Builder
		cmd := exec.CommandContext(ctx, name, args...)
		cmd.Stderr = &stderr
		if out, err := cmd.Output(); err != nil || string(out) != want {
			t.Errorf("%v: it printed\n%s\ninstead of\n%s\n%s", err, out, want, &stderr)
		}
	}
	t.Run("java", func(t *testing.T) {
		cmd := java(t, "SaslProbe", javaClasses(t), "java/SaslProbe.java")
		file := filepath.Join(t.TempDir(), "jaas.conf")
		if err := os.WriteFile(file, []byte(jaas), 0o600); err != nil {
			t.Fatal(err)
		}
		run(t, javaWant, cmd[0], slices.Concat([]string{"-Djava.security.auth.login.config=" + file}, cmd[1:], javaArgs)...)
	})
	t.Run("kazoo", func(t *testing.T) {
		needFiles(t, debianPython, "/usr/lib/python3/dist-packages/kazoo", "/usr/lib/python3/dist-packages/puresasl")
		run(t, kazooWant, debianPython, append([]string{"-B", "-Xutf8", "kazoo/sasl_probe.py"}, kazooArgs...)...)
	})
}
