// SPDX-License-Identifier: Apache-2.0

package subject

import (
	"encoding/asn1"
	"encoding/hex"
	"regexp"
	"strconv"
	"strings"
)

// Respelled reports whether two identities differ, and yet name the same subject.
func Respelled(a, b string) bool { return a != b && read(a) == read(b) }

var (
	typeAndValue = regexp.MustCompile(`(?s)([^=,+]+)=((?:\\.|[^\\,+])*)`)
	escapedChar  = regexp.MustCompile(`(?s)\\(00|.)`)
)

// read reads RFC 2253, without knowing which spelling it has. It replaces each attribute
// by its OID and the meaning of its value, and leaves what it does not understand.
func read(id string) string {
	return typeAndValue.ReplaceAllStringFunc(id, func(pair string) string {
		name, value, _ := strings.Cut(pair, "=")
		v := asn1.RawValue{Tag: asn1.TagUTF8String}
		if digits, ok := strings.CutPrefix(value, "#"); ok {
			der, notHex := hex.DecodeString(digits)
			if rest, err := asn1.Unmarshal(der, &v); notHex != nil || err != nil || len(rest) > 0 {
				return pair
			}
			return oidOf(name) + meaning(v)
		}
		if strings.HasPrefix(value, `\00`) {
			v.Tag = asn1.TagBMPString
		}
		v.Bytes = escapedChar.ReplaceAllFunc([]byte(value), func(escaped []byte) []byte {
			if string(escaped) == `\00` {
				return []byte{0}
			}
			return escaped[1:]
		})
		if _, ok := decodeText(v); !ok {
			return pair
		}
		return oidOf(name) + meaning(v)
	})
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

// meaning is the same for the encodings of one text, and for those of one time.
func meaning(v asn1.RawValue) string {
	if text, ok := decodeText(v); ok {
		return strconv.QuoteToASCII(text)
	}
	if timeOfUTCRange.Match(v.FullBytes) {
		return "#" + hex.EncodeToString(encodeValue(asn1.TagUTCTime, string(v.Bytes[2:])))
	}
	return "#" + hex.EncodeToString(v.FullBytes)
}
