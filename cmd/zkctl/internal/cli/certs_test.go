// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"crypto/tls"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// serving returns the certificates of zkctl serve and what it logs of them.
func serving(t *testing.T, files certFiles) (*certs, *bytes.Buffer) {
	t.Helper()
	var log bytes.Buffer
	c := &certs{id: "a", log: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))}
	must(t, c.load(files))
	return c, &log
}

// TestExpiryIsTold warns before a certificate expires and when it has, once a day and not with each connection, and stops
// when the file was renewed.
func TestExpiryIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		ca := newAuthority(t)
		ca.cert = nil // one that lives for longer
		ca.file, _ = ca.issueFor("ca", 3650*day)
		cert, key := ca.issueFor("a", 90*day)
		c, log := serving(t, certFiles{cert: textFile{name: cert}, key: textFile{name: key}, clientCA: textFile{name: ca.file}})
		connect := func(says ...string) {
			t.Helper()
			for range 3 {
				c.current()
				time.Sleep(lookEvery)
			}
			text := log.String()
			log.Reset()
			if strings.Count(text, "\n") != min(len(says), 1) {
				t.Errorf("the log says\n%s", text)
			}
			for _, s := range says {
				if !strings.Contains(text, s) {
					t.Errorf("the log does not say %q:\n%s", s, text)
				}
			}
		}
		ends := time.Now().Add(90 * day).UTC().Format(time.DateOnly)
		connect()
		time.Sleep(70 * day)
		connect() // whoever renews with a quarter of the time left is not bothered
		time.Sleep(3 * day)
		connect("expires soon", cert, ends, "CN=a")
		connect()
		time.Sleep(day)
		connect("expires soon")
		time.Sleep(16 * day)
		connect("has expired", cert, ends)
		connect()
		renewed, renewedKey := ca.issueFor("renewed", 90*day)
		must(t, os.Rename(renewed, cert))
		must(t, os.Rename(renewedKey, key))
		time.Sleep(day)
		connect()
	})
}

// TestBrokenFiles goes on with what it has while new files are broken, and says so once.
func TestBrokenFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, next := newAuthority(t), newAuthority(t)
		cert, key := ca.issue("a")
		secret := filepath.Join(t.TempDir(), "secret")
		must(t, os.WriteFile(secret, []byte("\ufeff0123456789abcdef-DEADBEEF-unguessable\r\n"), 0o600))
		c, log := serving(t, certFiles{cert: textFile{name: cert}, key: textFile{name: key}, clientCA: textFile{name: ca.file}, secret: textFile{name: secret}})
		renewed, renewedKey := next.issue("a")
		good := c.current()
		if good.clients.ClientAuth != tls.RequireAndVerifyClientCert || good.ensemble == nil {
			t.Errorf("%+v", good)
		}
		was := read(t, secret)
		for _, step := range []struct {
			name string
			do   func() error
			says string
		}{
			{"a weak secret", func() error { return os.WriteFile(secret, []byte("secret"), 0o600) }, "shorter than 32"},
			{"half an authority", func() error { return os.Truncate(ca.file, 100) }, "no end"},
			{"a certificate without its key", func() error { return os.Rename(renewed, cert) }, "does not match"},
			{"no authority", func() error { return os.Remove(ca.file) }, "no such file"},
		} {
			must(t, step.do())
			for range 5 {
				time.Sleep(lookEvery)
				if c.current() != good {
					t.Errorf("%s: it is in use", step.name)
				}
			}
			if text := log.String(); strings.Count(text, "\n") != 1 || !strings.Contains(text, step.says) {
				t.Errorf("%s: the log says\n%s", step.name, text)
			}
			log.Reset()
		}
		must(t, os.Rename(next.file, ca.file))
		must(t, os.Rename(renewedKey, key))
		must(t, os.WriteFile(secret, []byte(was), 0o600))
		if c.current() != good {
			t.Error("it looked twice in a second")
		}
		time.Sleep(lookEvery)
		if now := c.current(); now == good || now.clients.ClientCAs.Equal(good.clients.ClientCAs) {
			t.Error("good files are not in use")
		}
		if text := log.String(); !strings.Contains(text, "can be used again") {
			t.Errorf("the log says\n%s", text)
		}
	})
}

// TestRenewal replaces the authority of an ensemble and of its clients, and all certificates, while it serves.
func TestRenewal(t *testing.T) {
	old, next := newAuthority(t), newAuthority(t)
	ca := filepath.Join(t.TempDir(), "ca")
	must(t, os.WriteFile(ca, []byte(read(t, old.file)), 0o600))
	ids, addrs := []string{"a", "b"}, freeAddrs(t, 2)
	var args [][]string
	var members []*process
	for i, id := range ids {
		cert, key := old.issue(id)
		args = append(args, []string{"serve", "--id", id, "--dir", filepath.Join(t.TempDir(), id), "--client-addr", "127.0.0.1:0", "--tls-cert", cert, "--tls-key", key, "--tls-ca", ca,
			"--member", "a=" + addrs[0], "--member", "b=" + addrs[1]})
		members = append(members, start(t, args[i]...))
	}
	addr := field(t, members[0].line(), "client")
	members[1].line()
	userCert, userKey := next.issue("user")
	user := []string{"--server", addr, "--ca", next.file, "--cert", userCert, "--key", userKey}
	if r := zkctl(t, "", append(user, "ls", "/")...); r.code != exitUnreachable {
		t.Errorf("the next authority is trusted already: %+v", r)
	}
	must(t, os.WriteFile(ca, []byte(read(t, old.file)+read(t, next.file)), 0o600))
	for _, id := range ids {
		cert, key := next.issue(id)
		must(t, os.Rename(cert, filepath.Join(old.dir, id+".crt")))
		must(t, os.Rename(key, filepath.Join(old.dir, id+".key")))
	}
	eventually(t, "clients of the next authority are served", func() bool { return zkctl(t, "", append(user, "ls", "/")...).code == 0 })
	// b comes back with a certificate that a did not know when it started, and without b nothing can be written.
	if code := members[1].end(sigterm); code != 0 {
		t.Errorf("code %d", code)
	}
	start(t, args[1]...).line()
	zkctl(t, "", append(user, "create", "/x")...).want(t, 0, "/x\n")
}
