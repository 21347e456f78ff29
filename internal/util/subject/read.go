// SPDX-License-Identifier: Apache-2.0

package subject

import (
	"encoding/asn1"
	"encoding/hex"
	"slices"
	"strings"
)

// read parses a subject from its RFC 2253 text, in any of the supported
// spellings. Like parseSubject, it returns the relative distinguished names, or
// nil if the input is malformed.
func read(id string) (rdns [][]attribute) {
	for _, rdn := range slices.Backward(split(id, ',')) {
		var list []attribute
		for _, pair := range split(rdn, '+') {
			name, text, named := strings.Cut(pair, "=")
			value, ok := readValue(text)
			if !named || !ok {
				return nil
			}
			a := attribute{oid: oidOf(name), value: value}
			a.text, a.isText = decodeText(value)
			list = append(list, a)
		}
		rdns = append(rdns, list)
	}
	return rdns
}

// split splits s at each sep that is not escaped by a backslash. It returns nil
// if s is empty.
func split(s string, sep byte) (parts []string) {
	if s == "" {
		return nil
	}
	start := 0
	for i := 0; i < len(s); i++ {
		switch s[i] {
		case '\\':
			i++
		case sep:
			parts, start = append(parts, s[start:i]), i+1
		}
	}
	return append(parts, s[start:])
}

func readValue(text string) (v asn1.RawValue, ok bool) {
	if digits, inHex := strings.CutPrefix(text, "#"); inHex {
		der, notHex := hex.DecodeString(digits)
		rest, err := asn1.Unmarshal(der, &v)
		return v, notHex == nil && err == nil && len(rest) == 0
	}
	v.Tag = asn1.TagUTF8String
	if strings.HasPrefix(text, `\00`) { // java17 prints a BMPString with a NUL before each character
		v.Tag = asn1.TagBMPString
	}
	for i := 0; i < len(text); i++ {
		c := text[i]
		if strings.HasPrefix(text[i:], `\00`) {
			c, i = 0, i+2
		} else if c == '\\' && i+1 < len(text) {
			c, i = text[i+1], i+1
		}
		v.Bytes = append(v.Bytes, c)
	}
	_, ok = decodeText(v)
	return v, ok
}

func oidOf(name string) string {
	for _, keywords := range []map[string]string{javaKeywords, goKeywords} {
		for oid, keyword := range keywords {
			if keyword == name {
				return oid
			}
		}
	}
	return name
}
