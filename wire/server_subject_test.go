// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
)

// printedSubject has what the real printers made of a subject: new X500Principal(der).getName()
// in Java 17.0.15 and 25.0.3, and pkix.RDNSequence.String in Go 1.26.8 and 1.27.3. A printer is
// missing if it accepts no such certificate.
type printedSubject struct {
	Name, DER  string
	Identities map[string]string
	Refused    map[string]string // that printer gives the same text to another subject
}

func (s printedSubject) bytes(tb testing.TB) []byte {
	der, err := hex.DecodeString(s.DER)
	if err != nil {
		tb.Fatal(err)
	}
	return der
}

func printedSubjects(tb testing.TB) (list []printedSubject) {
	text, err := os.ReadFile("testdata/subjects.json")
	if err == nil {
		err = json.Unmarshal(text, &list)
	}
	if err != nil {
		tb.Fatal(err)
	}
	return list
}

// DM-109.
func TestSubjectHasTheSpellingsOfJavaAndGo(t *testing.T) {
	for _, s := range printedSubjects(t) {
		got := subjectIDs(s.bytes(t))
		var want []string
		for _, printer := range []string{"go126", "go127", "java17", "java25"} {
			if id, ok := s.Identities[printer]; ok && !slices.Contains(want, id) {
				want = append(want, id)
			}
			if id, ok := s.Refused[printer]; ok && slices.Contains(got, id) {
				t.Errorf("%s: got %q, which %s prints for another subject too", s.Name, id, printer)
			}
		}
		if len(s.Identities) < len(spellings) { // the others are zk's own
			got = slices.DeleteFunc(got, func(id string) bool { return !slices.Contains(want, id) })
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", s.Name, got, want)
		}
	}
}

func TestEmptyOrMalformedSubjectHasNoIdentity(t *testing.T) {
	for what, text := range map[string]string{
		"no certificate":       "",
		"empty":                "3000",
		"cut off":              "300c310a300806035504030c01",
		"bytes after it":       "300c310a300806035504030c016100",
		"a type without value": "3009310730050603550403",
		"two values of a type": "300f310d300b06035504030c01610c0162",
		"a type that is text":  "300c310a30080c035504030c0161",
	} {
		if ids := subjectIDs(printedSubject{DER: text}.bytes(t)); ids != nil {
			t.Errorf("%s: got %q, want no identity", what, ids)
		}
	}
}

// Two subjects cannot share an identity if each identity leads back to its subject.
func FuzzIdentityNamesOneSubject(f *testing.F) {
	for _, s := range printedSubjects(f) {
		f.Add(s.bytes(f))
	}
	f.Fuzz(func(t *testing.T, der []byte) {
		var want []string
		for _, rdn := range slices.Backward(parseSubject(der)) {
			var values []string
			for _, a := range rdn {
				values = append(values, a.oid+meaning(a.value))
			}
			want = append(want, strings.Join(values, "+"))
		}
		for _, id := range subjectIDs(der) {
			if got, want := readIdentity(t, id), strings.Join(want, ","); got != want {
				t.Errorf("%q reads as %s, want %s", id, got, want)
			}
		}
	})
}

// meaning is the same for the encodings of one text, and for those of one time.
func meaning(v asn1.RawValue) string {
	if text, ok := decodeText(v); ok {
		return fmt.Sprintf("%+q", text)
	}
	if timeOfUTCRange.Match(v.FullBytes) {
		return fmt.Sprintf("#170d%x", v.Bytes[2:])
	}
	return fmt.Sprintf("#%x", v.FullBytes)
}

var (
	typeAndValue = regexp.MustCompile(`(?s)([^=,+]+)=((?:\\.|[^\\,+])*)`)
	escapedChar  = regexp.MustCompile(`(?s)\\(00|.)`)
)

// readIdentity reads RFC 2253, without knowing which spelling it has.
func readIdentity(t *testing.T, id string) string {
	return typeAndValue.ReplaceAllStringFunc(id, func(pair string) string {
		oid, value, _ := strings.Cut(pair, "=")
		for _, keywords := range []map[string]string{javaKeywords, goKeywords} {
			for k, keyword := range keywords {
				if keyword == oid {
					oid = k
				}
			}
		}
		v := asn1.RawValue{Tag: asn1.TagUTF8String}
		if digits, ok := strings.CutPrefix(value, "#"); ok {
			_, err := asn1.Unmarshal(printedSubject{DER: digits}.bytes(t), &v)
			must(t, err)
			return oid + meaning(v)
		}
		if strings.HasPrefix(value, `\00`) {
			v.Tag = asn1.TagBMPString
		}
		v.Bytes = escapedChar.ReplaceAllFunc([]byte(value), func(e []byte) []byte {
			if string(e) == `\00` {
				return []byte{0}
			}
			return e[1:]
		})
		return oid + meaning(v)
	})
}

// A member of an earlier release gives a client one spelling, and stores that one (DM-109).
func TestCertificateKeepsItsZnodesInEverySpelling(t *testing.T) {
	ctx, m, a := t.Context(), member(t, zk.Config{}), newTestCA(t)
	all := printedSubjects(t)
	subject := all[slices.IndexFunc(all, func(s printedSubject) bool { return s.Name == "emailAddress" })]
	key := a.issue(a.cert.Subject).PrivateKey.(*ecdsa.PrivateKey)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(99), RawSubject: subject.bytes(t), NotAfter: time.Now().Add(time.Hour),
	}, a.cert, key.Public(), a.key)
	must(t, err)
	s := &Server{Member: m, TLS: a.serverConfig()}
	s.TLS.ClientAuth, s.TLS.ClientCAs = tls.RequireAndVerifyClientCert, a.pool
	remote, err := Open(ctx, ClientConfig{
		Servers: []string{serveOn(t, s, s.ServeTLS)},
		TLS:     &tls.Config{RootCAs: a.pool, Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}},
	})
	must(t, err)
	defer remote.Close()
	client, err := remote.Session(ctx)
	must(t, err)
	_, err = client.WithACL(zk.CreatorACL()...).Create(ctx, "/new", nil, zk.Persistent)
	must(t, err)
	for printer, id := range subject.Identities {
		earlier, err := m.NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{{Scheme: "x509", Cred: []byte(id)}}})
		must(t, err)
		_, err = earlier.WithACL(zk.CreatorACL()...).Create(ctx, "/"+printer, nil, zk.Persistent)
		must(t, err)
		if _, _, err := earlier.Get(ctx, "/new"); err != nil {
			t.Errorf("reading a new znode with the identity of %s: %v", printer, err)
		}
		if _, _, err := client.Get(ctx, "/"+printer); err != nil {
			t.Errorf("reading a znode with the ACL of %s: %v", printer, err)
		}
	}
}
