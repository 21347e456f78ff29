// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"crypto/fips140"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/zk/zk"
)

// Go panics at SHA-1 and MD5 in this mode, which only a new process can have (DM-117).
func TestLoginsFailWithTheirCauseInFIPSMode(t *testing.T) {
	const mode = "fips140=only"
	if os.Getenv("GODEBUG") != mode {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), "GODEBUG="+mode)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	ctx, m := t.Context(), member(t, zk.Config{})
	refused := func(what string, err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), mode) {
			t.Errorf("%s: got %v, want an error that names %s", what, err, mode)
		}
	}
	users := map[string]string{"user": "password"}
	config := func(s *Server, scheme string) ClientConfig {
		return ClientConfig{Servers: []string{serve(t, s)}, Auth: []zk.Auth{{Scheme: scheme, Cred: []byte("user:password")}}}
	}
	var log auditBuffer
	digest := config(&Server{Member: m, Logger: slog.New(slog.NewTextHandler(&log, nil))}, "digest")
	_, err := m.NewSession(ctx, zk.SessionConfig{Auth: digest.Auth})
	refused("a member's session", err)
	_, err = Open(ctx, digest)
	refused("Open with a digest", err)
	if _, err = Dial(ctx, digest); !errors.Is(err, zk.ErrAuthFailed) { // ZooKeeper's protocol has only the code
		t.Errorf("Dial with a digest: got %v, want ErrAuthFailed", err)
	}
	if text := log.take(); !strings.Contains(text, mode) {
		t.Errorf("the server's log does not name %s:\n%s", mode, text)
	}
	if id := zk.DigestID("user:password"); id != "" {
		t.Errorf("DigestID: got %q, want none", id)
	}

	sasl := config(&Server{Member: m, SASL: SASL{Users: users, Required: true}}, "sasl")
	_, err = Open(ctx, sasl)
	refused("Open with SASL", err)
	_, err = Dial(ctx, sasl)
	refused("Dial with SASL", err)
	refused("the server's side", (&saslExchange{nonce: "n"}).advance(users, &saslStep{token: "username=user"}))
	fips140.WithoutEnforcement(func() { _, err = Open(ctx, sasl) })
	if !errors.Is(err, zk.ErrAuthFailed) {
		t.Errorf("a client in another mode: got %v, want ErrAuthFailed", err)
	}
	if _, err = Open(ctx, ClientConfig{Servers: sasl.Servers}); !errors.Is(err, zk.ErrAuthRequired) {
		t.Errorf("a client without a login: got %v, want ErrAuthRequired", err)
	}
}
