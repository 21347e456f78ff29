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

// utf16Order returns the byte order that b's mark announces, or nil.
func utf16Order(b []byte) binary.ByteOrder {
	switch {
	case bytes.HasPrefix(b, []byte{0xff, 0xfe}):
		return binary.LittleEndian
	case bytes.HasPrefix(b, []byte{0xfe, 0xff}):
		return binary.BigEndian
	}
	return nil
}

// decodeText converts UTF-8, or UTF-16 with a byte-order mark, to UTF-8 without
// one. It refuses what is neither, because encoding/json would put U+FFFD in
// its place. JSON escapes the line ends in strings, so unifying the others
// alters no value.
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

// decodeUTF16 converts to UTF-8. It ends the text with an invalid byte where
// the input is invalid.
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

// lineAt returns the number of the line that has b[offset].
func lineAt(b []byte, offset int) int { return 1 + bytes.Count(b[:offset], []byte("\n")) }

// findLoneSurrogate returns the first escape in a valid JSON value that is half
// a character, or "". encoding/json would put U+FFFD in its place.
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
