// SPDX-License-Identifier: Apache-2.0

package subject

import (
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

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
		got := IDs(s.bytes(t))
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
		if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
			t.Errorf("%s: got %q, want %q", s.Name, got, want)
		}
		var name pkix.RDNSequence
		if _, err := asn1.Unmarshal(s.bytes(t), &name); err == nil && slices.Index(got, name.String()) > 0 {
			t.Errorf("%s: got %q, want this Go's spelling first", s.Name, got)
		}
	}
}

func TestJavasSpellingFollowsFromGos(t *testing.T) {
	usual := []string{"plain", "all common names", "emailAddress", "DC", "UID", "serialNumber and postalCode", "private type", "equals and hash"}
	for _, s := range printedSubjects(t) {
		if !slices.Contains(usual, s.Name) {
			continue
		}
		want := s.Identities["java17"]
		for _, id := range []string{s.Identities["go126"], s.Identities["go127"]} {
			if got := Java(id); got != want || !IsGo(id) {
				t.Errorf("%s: %q is %q for Java, and IsGo is %v; want %q and true", s.Name, id, got, IsGo(id), want)
			}
		}
		if IsGo(want) != (want == s.Identities["go126"]) {
			t.Errorf("%s: IsGo(%q) is %v", s.Name, want, IsGo(want))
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
		if ids := IDs(printedSubject{DER: text}.bytes(t)); ids != nil {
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
		want, ids := meaning(parseSubject(der)), IDs(der)
		for _, id := range ids {
			if got := meaning(read(id)); got != want {
				t.Errorf("%q reads as %s, want %s", id, got, want)
			}
			if got := Usual(id); got != ids[0] {
				t.Errorf("%q is usually %q, want %q", id, got, ids[0])
			}
			if got := meaning(read(Java(id))); got != want {
				t.Errorf("%q is %q for Java, which reads as %s; want %s", id, Java(id), got, want)
			}
		}
		Usual(string(der)) // An ACL may have any text.
	})
}

// meaning is the same for the encodings of one text, and for those of one time.
func meaning(rdns [][]attribute) string {
	return format(rdns, func(a attribute) string {
		switch {
		case a.isText:
			return fmt.Sprintf("%s%+q", a.oid, a.text)
		case timeOfUTCRange.Match(a.value.FullBytes):
			return fmt.Sprintf("%s#170d%x", a.oid, a.value.Bytes[2:])
		}
		return fmt.Sprintf("%s#%x", a.oid, a.value.FullBytes)
	})
}

func TestUsualKeepsSubjectsApart(t *testing.T) {
	for id, want := range map[string]string{
		`CN=a\=b`:      "CN=a=b",
		"2.5.4.3=a":    "CN=a",
		"CN=#0c0161":   "CN=a",
		"CN=a+O=b":     "CN=a+O=b",
		`CN=a\,O=b`:    `CN=a\,O=b`,
		"CN=#zz":       "",
		"CN=#0c016100": "",
		"CN=\xff":      "",
		"CN=a,alice":   "",
		"":             "",
	} {
		if got := Usual(id); got != want {
			t.Errorf("%q: got %q, want %q", id, got, want)
		}
	}
}
