// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"fmt"
	"unicode/utf8"
)

const byteOrderMark = "\ufeff"

// cleanText removes the byte-order mark from a file's contents. It rejects
// anything but UTF-8, because encoding/json would silently replace the invalid
// bytes with U+FFFD.
//
// cleanText also converts all line endings to "\n". This does not change any
// value, because line breaks inside JSON strings are escaped.
func cleanText(b []byte) ([]byte, error) {
	b = bytes.TrimPrefix(b, []byte(byteOrderMark))
	if bytes.IndexByte(b, '\r') >= 0 {
		b = bytes.ReplaceAll(bytes.ReplaceAll(b, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
	}
	for i := 0; i < len(b); {
		r, n := utf8.DecodeRune(b[i:])
		if r == 0 || r == utf8.RuneError && n == 1 {
			return nil, fmt.Errorf("line %d: the encoding is not UTF-8: save the file as UTF-8", lineAt(b, i))
		}
		i += n
	}
	return b, nil
}

// lineAt returns the number of the line that contains b[offset], counting from
// 1.
func lineAt(b []byte, offset int) int { return 1 + bytes.Count(b[:offset], []byte("\n")) }
