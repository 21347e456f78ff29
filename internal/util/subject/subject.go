// SPDX-License-Identifier: Apache-2.0

package subject

import (
	"cmp"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/binary"
	"encoding/hex"
	"regexp"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// spellings has one function for each text form in which a stored ACL may name
// a certificate's subject (DM-109). Each function formats one attribute of the
// subject. The first function produces the form of the Go version that this
// program was built with.
//
// ZooKeeper prints subjects with Java's X500Principal.getName. Releases of zk
// up to 171ec3c4 used pkix.RDNSequence.String of the Go version that they were
// built with. Stored ACLs keep that text forever, so the output of these
// functions must never change.
//
// Invariant: two different subjects never share an identity, because each
// spelling can be parsed back into its subject (see the function named read).
// Java and Go do not guarantee this: they sometimes print two different values
// of an attribute as the same text. For such a value, the functions in
// spellings deviate from Java and Go, and print the value's encoding or its
// correct text.
//
// This affects Java 17's spelling of non-ASCII text in a BMPString or
// T61String, Java's spelling of invalid text or of text that begins with NUL,
// Go's spelling of a BMPString that ends with NUL, and Go 1.27's spelling of a
// value that is not text, unless it is spelled in hex.
var spellings = func() []func(attribute) string {
	list := []func(attribute) string{attribute.go126, attribute.go127, attribute.java17, attribute.java25}
	if unnamed := (pkix.RDNSequence{{{Type: asn1.ObjectIdentifier{1, 2}, Value: "a"}}}); unnamed.String() == "1.2=a" {
		list[0], list[1] = list[1], list[0]
	}
	return list
}()

// IDs returns the x509 identities of a DER-encoded subject, one for each
// distinct spelling. The spelling that [Usual] returns comes first. IDs returns
// nil if the subject is empty or malformed.
func IDs(der []byte) (ids []string) {
	rdns := parseSubject(der)
	for _, spell := range spellings {
		if id := format(rdns, spell); id != "" && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// Usual converts an x509 identity to the spelling of the Go version that this
// program was built with. That is the spelling that a member shows in ACLs, and
// so the one that users' scripts know. Usual returns "" if id is not a valid
// subject.
func Usual(id string) string { return format(read(id), spellings[0]) }

// IsGo reports whether id is a certificate subject in the spelling of one of
// the Go versions that this package knows.
//
// An ACL entry in Go's spelling may be hiding other entries. When a member
// returns an ACL that has such an entry, it may omit the other spellings of the
// same subject. Without such an entry, it omits none of them.
func IsGo(id string) bool {
	rdns := read(id)
	return id != "" && (id == format(rdns, attribute.go126) || id == format(rdns, attribute.go127))
}

// Java converts an x509 identity to the spelling that ZooKeeper uses, or
// returns "" if id is not a valid subject. Java's spelling can include the
// ASN.1 string type of a value, which Go's spelling does not preserve, so the
// conversion assumes the string types that OpenSSL uses.
func Java(id string) string {
	return format(read(id), func(a attribute) string {
		if a.isText {
			a.value.Tag = asn1.TagUTF8String
			if isASCII(a.text) {
				a.value.Tag = cmp.Or(stringTypes[a.oid], a.value.Tag)
			}
			a.value.FullBytes = encodeValue(a.value.Tag, a.text)
		}
		return a.java25()
	})
}

// stringTypes maps the OID of an attribute to the ASN.1 string type that
// OpenSSL uses for it. It lists only the attributes that Java prints in hex and
// whose type is not UTF8String.
var stringTypes = map[string]int{
	"1.2.840.113549.1.9.1":     asn1.TagIA5String,       // emailAddress
	"2.5.4.5":                  asn1.TagPrintableString, // serialNumber
	"2.5.4.46":                 asn1.TagPrintableString, // dnQualifier
	"1.3.6.1.4.1.311.60.2.1.3": asn1.TagPrintableString, // jurisdictionC
}

func format(rdns [][]attribute, spell func(attribute) string) string {
	var parts []string
	for _, rdn := range slices.Backward(rdns) {
		values := make([]string, len(rdn))
		for i, a := range rdn {
			values[i] = spell(a)
		}
		parts = append(parts, strings.Join(values, "+"))
	}
	return strings.Join(parts, ",")
}

// attribute is one pair of type and value in a subject, such as CN=alice.
type attribute struct {
	oid    string
	value  asn1.RawValue
	text   string
	isText bool
}

// parseSubject parses a DER-encoded subject into its relative distinguished
// names, each of which is a list of attributes. It returns nil if der is
// malformed.
func parseSubject(der []byte) [][]attribute {
	type rdnSET [][]asn1.RawValue // package asn1 decodes a type whose name ends in SET as an ASN.1 SET
	var sets []rdnSET
	if rest, err := asn1.Unmarshal(der, &sets); err != nil || len(rest) > 0 {
		return nil
	}
	rdns := make([][]attribute, len(sets))
	for i, set := range sets {
		for _, pair := range set {
			if len(pair) != 2 {
				return nil
			}
			var oid asn1.ObjectIdentifier
			if _, err := asn1.Unmarshal(pair[0].FullBytes, &oid); err != nil {
				return nil
			}
			a := attribute{oid: oid.String(), value: pair[1]}
			a.text, a.isText = decodeText(a.value)
			rdns[i] = append(rdns[i], a)
		}
	}
	return rdns
}

// decodeText returns the text of v. It reports false unless v is a valid string
// of one of the ASN.1 types that Java or Go prints as text.
func decodeText(v asn1.RawValue) (string, bool) {
	if v.Class != asn1.ClassUniversal || v.IsCompound {
		return "", false
	}
	switch s := string(v.Bytes); v.Tag {
	case asn1.TagUTF8String:
		return s, utf8.ValidString(s)
	case asn1.TagPrintableString, asn1.TagIA5String, asn1.TagNumericString, asn1.TagGeneralString:
		return s, isASCII(s)
	case asn1.TagT61String:
		runes := make([]rune, len(s)) // the bytes are read as Latin-1
		for i, b := range v.Bytes {
			runes[i] = rune(b)
		}
		return string(runes), true
	case asn1.TagBMPString:
		var runes []rune
		for pair := range slices.Chunk(v.Bytes, 2) {
			if len(pair) < 2 {
				return "", false
			}
			runes = append(runes, rune(binary.BigEndian.Uint16(pair)))
		}
		return string(runes), !slices.ContainsFunc(runes, utf16.IsSurrogate)
	}
	return "", false
}

func isASCII(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r >= utf8.RuneSelf })
}

// These maps give the keywords that Java and Go print for attribute types, by
// OID. A type without a keyword is printed as its OID.
var (
	javaKeywords = map[string]string{
		"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.9": "STREET", "2.5.4.10": "O",
		"2.5.4.11": "OU", "0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.25": "DC",
	}
	goKeywords = map[string]string{
		"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.9": "STREET", "2.5.4.10": "O",
		"2.5.4.11": "OU", "2.5.4.5": "SERIALNUMBER", "2.5.4.17": "POSTALCODE",
	}
)

// java17 formats the attribute as Java 17 does. Unlike Java 25, Java 17
// interprets the bytes of every string type as UTF-8. A BMPString has two bytes
// per character, so ASCII text in a BMPString is printed with a NUL before each
// character.
//
// This method deviates from Java 17 for non-ASCII text in the ASN.1 types
// BMPString and T61String, which it formats as Java 25 does. Java 17 garbles
// such text, so two different certificate subjects could otherwise get the same
// identity.
func (a attribute) java17() string {
	keyword := javaKeywords[a.oid]
	if keyword != "" && a.isText && a.value.Tag == asn1.TagBMPString && isASCII(a.text) {
		return keyword + "=" + escapeJava(string(a.value.Bytes))
	}
	return a.java25()
}

func (a attribute) java25() string {
	keyword := javaKeywords[a.oid]
	switch {
	case keyword == "":
		return inHex(a.oid, a.value.FullBytes)
	case !a.isText, a.value.Tag == asn1.TagNumericString,
		strings.HasPrefix(a.text, "\x00"): // as text, it would look like java17's spelling of a BMPString
		return inHex(keyword, a.value.FullBytes)
	}
	return keyword + "=" + escapeJava(a.text)
}

// go126 formats the attribute as Go 1.26 does. If the attribute's type has no
// keyword, Go 1.26 prints its text in hex, after re-encoding the text as a
// PrintableString or a UTF8String regardless of the original string type.
func (a attribute) go126() string {
	if goKeywords[a.oid] != "" || !a.isText {
		return a.go127()
	}
	const printable = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789 '()+,-./:=?"
	tag := asn1.TagUTF8String
	if strings.Trim(a.text, printable) == "" {
		tag = asn1.TagPrintableString
	}
	return inHex(a.oid, encodeValue(tag, a.text))
}

func (a attribute) go127() string {
	name := cmp.Or(goKeywords[a.oid], a.oid)
	if a.isText {
		return name + "=" + escapeGo(a.text)
	}
	if timeOfUTCRange.Match(a.value.FullBytes) { // Go re-encodes such a time as a UTCTime, without the century
		return inHex(name, encodeValue(asn1.TagUTCTime, string(a.value.Bytes[2:])))
	}
	return inHex(name, a.value.FullBytes)
}

// timeOfUTCRange matches a DER-encoded GeneralizedTime, such as a date of
// birth, that lies in the years 1950 to 2049, which a UTCTime can represent.
var timeOfUTCRange = regexp.MustCompile(`^\x18\x0f(19[5-9]|20[0-4])\d{11}Z$`)

func encodeValue(tag int, content string) []byte {
	der, _ := asn1.Marshal(asn1.RawValue{Tag: tag, Bytes: []byte(content)}) // marshaling a RawValue cannot fail
	return der
}

func inHex(name string, der []byte) string { return name + "=#" + hex.EncodeToString(der) }

func escapeJava(s string) string {
	const blank = " \r"
	first, end := len(s)-len(strings.TrimLeft(s, blank)), len(strings.TrimRight(s, blank))
	escaped := escape(s, func(i int) bool { return i < first || i >= end || s[i] == '=' || s[i] == '#' })
	return strings.ReplaceAll(escaped, "\x00", `\00`)
}

func escapeGo(s string) string {
	return escape(s, func(i int) bool { return s[i] == ' ' && (i == 0 || i == len(s)-1) || s[i] == '#' && i == 0 })
}

// escape puts a backslash before each special character of RFC 2253 in s. It
// also escapes the byte at each index i for which also(i) returns true.
func escape(s string, also func(i int) bool) string {
	var b strings.Builder
	for i := range len(s) {
		if strings.IndexByte(`,+"\<>;`, s[i]) >= 0 || also(i) {
			b.WriteByte('\\')
		}
		b.WriteByte(s[i])
	}
	return b.String()
}
