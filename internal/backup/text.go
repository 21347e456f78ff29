// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

const byteOrderMark = "\ufeff"

// utf16Order returns the byte order that the UTF-16 byte-order mark at the
// beginning of b indicates, or nil if b has no such mark.
func utf16Order(b []byte) binary.ByteOrder {
	switch {
	case bytes.HasPrefix(b, []byte{0xff, 0xfe}):
		return binary.LittleEndian
	case bytes.HasPrefix(b, []byte{0xfe, 0xff}):
		return binary.BigEndian
	}
	return nil
}

// decodeText converts a file's contents to UTF-8 without a byte-order mark. The
// input must be UTF-8, or UTF-16 with a byte-order mark. Anything else is
// rejected, because encoding/json would silently replace the invalid bytes with
// U+FFFD.
//
// decodeText also converts all line endings to "\n". This does not change any
// value, because line breaks inside JSON strings are escaped.
func decodeText(b []byte) ([]byte, error) {
	if order := utf16Order(b); order != nil {
		b = decodeUTF16(b, order)
	}
	b = bytes.TrimPrefix(b, []byte(byteOrderMark))
	if bytes.IndexByte(b, '\r') >= 0 {
		b = bytes.ReplaceAll(bytes.ReplaceAll(b, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
	}
	for i := 0; i < len(b); {
		r, n := utf8.DecodeRune(b[i:])
		if r == 0 || r == utf8.RuneError && n == 1 {
			return nil, fmt.Errorf("line %d: the encoding is neither UTF-8 nor UTF-16 with a byte-order mark: "+
				"save the file as UTF-8", lineAt(b, i))
		}
		i += n
	}
	return b, nil
}

// decodeUTF16 converts UTF-16 to UTF-8. If the input is invalid, the result
// ends at that point with an invalid byte, so that decodeText reports the error
// with the right line number.
func decodeUTF16(b []byte, order binary.ByteOrder) (text []byte) {
	for ; len(b) >= 2; b = b[2:] {
		r := rune(order.Uint16(b))
		if utf16.IsSurrogate(r) {
			if len(b) < 4 {
				break
			}
			r = utf16.DecodeRune(r, rune(order.Uint16(b[2:])))
			if r == utf8.RuneError {
				break
			}
			b = b[2:]
		}
		text = utf8.AppendRune(text, r)
	}
	if len(b) > 0 {
		text = append(text, 0xff)
	}
	return text
}

// lineAt returns the number of the line that contains b[offset], counting from
// 1.
func lineAt(b []byte, offset int) int { return 1 + bytes.Count(b[:offset], []byte("\n")) }

// findLoneSurrogate returns the first \u escape in a valid JSON value that is
// an unpaired UTF-16 surrogate, or "" if there is none. encoding/json would
// silently replace such an escape with U+FFFD.
func findLoneSurrogate(value []byte) string {
	escaped := func(b []byte) rune {
		if len(b) < 6 || b[0] != '\\' || b[1] != 'u' {
			return 0
		}
		n, _ := strconv.ParseUint(string(b[2:6]), 16, 16)
		return rune(n)
	}
	for i := 0; i < len(value); i++ {
		if value[i] != '\\' {
			continue
		}
		if r := escaped(value[i:]); utf16.IsSurrogate(r) {
			if utf16.DecodeRune(r, escaped(value[i+6:])) == utf8.RuneError {
				return string(value[i : i+6])
			}
			i += 6
		}
		i++
	}
	return ""
}
