// SPDX-License-Identifier: Apache-2.0

package certs

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/certs/certstest"
	"github.com/zk/zk/cmd/zkctl/internal/textfile"
	"github.com/zk/zk/transport"
)

// serving loads certificates as zkctl serve does, and returns them with its
// log.
func serving(t *testing.T, files certFiles) (*Reloader, *bytes.Buffer) {
	t.Helper()
	var log bytes.Buffer
	c := &Reloader{id: "a", log: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))}
	must(t, c.load(files))
	return c, &log
}

// A warning is logged before a certificate expires and after it has expired. It
// comes once a day, not with each connection, and stops when the file is
// renewed.
func TestExpiryIsLoggedOnceADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		ca := certstest.NewAuthority(t)
		ca.Cert = nil // a longer-lived one
		ca.File, _ = ca.IssueFor("ca", 3650*day)
		cert, key := ca.IssueFor("a", 90*day)
		c, log := serving(t, certFiles{cert: textfile.File{Name: cert}, key: textfile.File{Name: key}, clientCA: textfile.File{Name: ca.File}})
		connect := func(says ...string) {
			t.Helper()
			for range 3 {
				c.current()
				time.Sleep(checkInterval)
			}
			text := log.String()
			log.Reset()
			if strings.Count(text, "\n") != min(len(says), 1) {
				t.Errorf("the log says\n%s\nwant %d lines", text, min(len(says), 1))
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
		connect() // renewing with a quarter of the lifetime left causes no warning
		time.Sleep(3 * day)
		connect("expires soon", cert, ends, "CN=a")
		connect()
		time.Sleep(day)
		connect("expires soon")
		time.Sleep(16 * day)
		connect("has expired", cert, ends)
		connect()
		renewed, renewedKey := ca.IssueFor("renewed", 90*day)
		must(t, os.Rename(renewed, cert))
		must(t, os.Rename(renewedKey, key))
		time.Sleep(day)
		connect()
	})
}

// While new files are broken, the old certificates stay in use and one warning
// is logged.
func TestBrokenFilesKeepOldCertificates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, next := certstest.NewAuthority(t), certstest.NewAuthority(t)
		cert, key := ca.Issue("a")
		secret := filepath.Join(t.TempDir(), "secret")
		must(t, os.WriteFile(secret, []byte("\ufeff0123456789abcdef-DEADBEEF-unguessable\r\n"), 0o600))
		c, log := serving(t, certFiles{cert: textfile.File{Name: cert}, key: textfile.File{Name: key}, clientCA: textfile.File{Name: ca.File}, secret: textfile.File{Name: secret}})
		renewed, renewedKey := next.Issue("a")
		good := c.current()
		if good.clients.ClientAuth != tls.RequireAndVerifyClientCert || good.ensemble == nil {
			t.Errorf("got %+v, want required client certificates, and TLS between members", good)
		}
		was := read(t, secret)
		for _, step := range []struct {
			name string
			do   func() error
			says string
		}{
			{"a weak secret", func() error { return os.WriteFile(secret, []byte("secret"), 0o600) }, "shorter than 32"},
			{"a truncated CA", func() error { return os.Truncate(ca.File, 100) }, "no END line"},
			{"a certificate without its key", func() error { return os.Rename(renewed, cert) }, "does not match"},
			{"no authority", func() error { return os.Remove(ca.File) }, "no such file"},
		} {
			must(t, step.do())
			for range 5 {
				time.Sleep(checkInterval)
				if c.current() != good {
					t.Errorf("%s: the new one is in use, want the last good one", step.name)
				}
			}
			if text := log.String(); strings.Count(text, "\n") != 1 || !strings.Contains(text, step.says) {
				t.Errorf("%s: the log says\n%s\nwant one line with %q", step.name, text, step.says)
			}
			log.Reset()
		}
		must(t, os.Rename(next.File, ca.File))
		must(t, os.Rename(renewedKey, key))
		must(t, os.WriteFile(secret, []byte(was), 0o600))
		if c.current() != good {
			t.Error("the files were read twice in a second")
		}
		time.Sleep(checkInterval)
		if now := c.current(); now == good || now.clients.ClientCAs.Equal(good.clients.ClientCAs) {
			t.Error("good files are not in use")
		}
		if text := log.String(); !strings.Contains(text, "are valid again") {
			t.Errorf("the log does not say that they are valid again:\n%s", text)
		}
	})
}

func TestSecretFileMayHaveComments(t *testing.T) {
	old, next := transport.NewSecret(), transport.NewSecret()
	for _, row := range []struct {
		file, want transport.Secret
		warns      bool
	}{
		{"#" + old + "\n" + next + "\n", next, false},
		{"\ufeff# renewed in May\r\n" + next + "\r\n# " + old, next, false},
		{transport.Secret(utf16Of(string("# May\r\n"+next+"\r\n"), binary.LittleEndian)), next, false},
		{"\ufeff" + old + "\r\ufeff" + next + "\ufeff\xfc", old + " " + next + "\xfc", false},
		{" #" + old + "\n" + next + "#\n", "#" + old + " " + next + "#", true},
		{next + " #" + old, next + " #" + old, true},
		{"#" + old + "\n", "#" + old, true},
		{"#" + old + " " + next, "#" + old + " " + next, true},
	} {
		name := filepath.Join(t.TempDir(), "secret")
		must(t, os.WriteFile(name, []byte(row.file), 0o600))
		c, log := serving(t, certFiles{secret: textfile.File{Name: name}})
		c.Start(c.log)
		want, err := row.want.Config("a")
		must(t, err)
		//nolint:staticcheck // neither pool is the system's
		if !slices.EqualFunc(c.current().ensemble.RootCAs.Subjects(), want.RootCAs.Subjects(), bytes.Equal) {
			t.Errorf("%q: want the secrets %q", row.file, row.want)
		}
		if warns := strings.Contains(log.String(), "a valid secret that begins with #"); warns != row.warns {
			t.Errorf("%q: the log says %q, want a warning: %t", row.file, log, row.warns)
		}
	}
}
