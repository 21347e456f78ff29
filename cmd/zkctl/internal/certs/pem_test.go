// SPDX-License-Identifier: Apache-2.0

package certs

import (
	"encoding/binary"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/certs/certstest"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/textfile"
)

// All certificates of a file are read, however it was saved. Otherwise none is,
// and the error locates the problem.
func TestBundleIsReadWholeOrRejected(t *testing.T) {
	first, second := certstest.NewAuthority(t), certstest.NewAuthority(t)
	a, b := read(t, first.File), read(t, second.File)
	_, keyFile := first.Issue("a")
	key := read(t, keyFile)
	lines := strings.Count(a, "\n")
	in := func(line int) string { return " line " + string(rune('0'+line/10)) + string(rune('0'+line%10)) }
	if lines < 9 || lines > 40 {
		t.Fatalf("%d lines, want 9 to 40", lines)
	}
	const bom = "\ufeff"
	for _, c := range []struct {
		name, text, says string // says is "" if both are read
	}{
		{"as it is", a + b, ""},
		{"a byte-order mark", bom + a + b, ""},
		{"a byte-order mark in each file that was joined", bom + a + bom + b, ""},
		{"CRLF", strings.ReplaceAll(a+b, "\n", "\r\n"), ""},
		{"CR", strings.ReplaceAll(a+b, "\n", "\r"), ""},
		{"UTF-16, little-endian", utf16Of(a+b, binary.LittleEndian), ""},
		{"UTF-16, big-endian", utf16Of(a+b, binary.BigEndian), ""},
		{"text between them", "# ours\n" + a + "\nSubject: Zürich\n-- the next --\n" + b + "end\n", ""},
		{"one commented out", a + "# " + strings.ReplaceAll(a, "\n", "\n# ") + "\n" + b, ""},
		{"joined without a newline", strings.TrimSpace(a) + strings.TrimSpace(b), ""},
		{"indented", strings.ReplaceAll(a+b, "\n", "\n    "), ""},
		{"with a key", a + key + b, ""},

		{"the first without an end", a[:len(a)/2] + "\n" + b, "line 1 has no END line"},
		{"the last without an end", a + b[:len(b)/2], in(lines+1) + " has no END line"},
		{"a dash is missing before the second", a + b[1:], "damaged"},
		{"no dash before the second", a + strings.TrimLeft(b, "-"), in(2*lines) + " has no BEGIN line"},
		{"long dashes", a + strings.ReplaceAll(b, "-----", "—–-"), "damaged"},
		{"invalid base64", a + b[:100] + "?" + b[101:], in(lines+1) + " is damaged"},
		{"no certificate inside", a + string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("x")})), in(lines + 1)},
		{"another kind of certificate", a + strings.ReplaceAll(b, "CERTIFICATE", "TRUSTED CERTIFICATE"), in(lines+1) + " begins a TRUSTED CERTIFICATE"},
		{"UTF-16 joined with UTF-8", utf16Of(a, binary.LittleEndian) + b, "mixes encodings"},
		{"UTF-8 joined with UTF-16", a + utf16Of(b, binary.LittleEndian), "mixes encodings"},
		{"DER", string(first.Cert.Raw), "binary"},
		{"a key alone", key, "no PEM certificate"},
		{"empty", "", "no PEM certificate"},
	} {
		t.Run(c.name, func(t *testing.T) {
			name := filepath.Join(t.TempDir(), "bundle")
			must(t, os.WriteFile(name, []byte(c.text), 0o600))
			f, err := textfile.Read(name)
			if err == nil {
				list, e := parseCertificates(f)
				if err = e; err == nil && (len(list) != 2 || !list[0].Equal(first.Cert) || !list[1].Equal(second.Cert)) {
					t.Errorf("read %d certificates, want the first and the second", len(list))
				}
			}
			switch {
			case c.says == "" && err != nil:
				t.Error(err)
			case c.says != "" && (err == nil || !strings.Contains(err.Error(), c.says) || !strings.Contains(err.Error(), name) || exit.Code(err) != exit.Usage):
				t.Errorf("%v, want %q", err, c.says)
			}
		})
	}
}

// Key pairs are read as carefully as bundles.
func TestKeyPairIsReadOrRejected(t *testing.T) {
	ca := certstest.NewAuthority(t)
	certFile, keyFile := ca.Issue("a")
	_, otherFile := ca.Issue("b")
	cert, key := read(t, certFile), read(t, keyFile)
	for _, c := range []struct{ name, cert, key, says string }{
		{"as they are", cert, key, ""},
		{"as Windows saves them", "\ufeff" + strings.ReplaceAll(cert, "\n", "\r\n"), utf16Of(key, binary.LittleEndian), ""},
		{"both in one file", cert + key, cert + key, ""},
		{"another's key", cert, read(t, otherFile), "does not match"},
		{"no key", cert, cert, "no PEM private key"},
		{"half a key", cert, key[:len(key)/2], "no END line"},
		{"an encrypted key", cert, strings.ReplaceAll(key, "PRIVATE", "ENCRYPTED PRIVATE"), "openssl pkey"},
	} {
		names := certFiles{cert: textfile.File{Name: filepath.Join(t.TempDir(), "cert")}, key: textfile.File{Name: filepath.Join(t.TempDir(), "key")}}
		must(t, os.WriteFile(names.cert.Name, []byte(c.cert), 0o600))
		must(t, os.WriteFile(names.key.Name, []byte(c.key), 0o600))
		files, err := names.read()
		must(t, err)
		p, err := parseKeyPair(files.cert, files.key)
		if c.says == "" && (err != nil || p.Leaf.Subject.CommonName != "a") || c.says != "" && (err == nil || !strings.Contains(err.Error(), c.says)) {
			t.Errorf("%s: %v, want %q", c.name, err, c.says)
		}
	}
}
