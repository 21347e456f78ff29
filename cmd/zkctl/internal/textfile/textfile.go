// SPDX-License-Identifier: Apache-2.0

package textfile

import (
	"bytes"
	"encoding/binary"
	"regexp"
	"strings"
	"sync"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/interrupt"
)

// File is the name and the decoded contents of a text file. Callers can compare
// two Files with == to detect a change.
type File struct{ Name, Text string }

// Read reads and decodes a file that contains settings or keys. Byte-order
// marks and carriage returns have no meaning in such a file, so the result
// contains neither. A carriage return in the middle of a line becomes a line
// feed.
//
// If name is a pipe, it is read only once, and later calls return the same
// text.
func Read(name string) (File, error) {
	b, err := readBytes(name)
	if err != nil {
		return File{}, exit.AsUsage(err)
	}
	text, err := Decode(name, b)
	return File{name, strings.NewReplacer("\ufeff", "", "\r", "\n").Replace(text)}, err
}

// streams caches the contents of the pipes that Read has read, by name. zkctl
// reads its certificate files again for each connection, and a second read of a
// pipe would return nothing or block.
var streams sync.Map

func readBytes(name string) ([]byte, error) {
	if b, ok := streams.Load(name); ok {
		return b.([]byte), nil
	}
	b, err := interrupt.ReadFile(name)
	if err == nil && len(b) > 0 && interrupt.IsStream(name) {
		streams.Store(name, b)
	}
	return b, err
}

// leadingMarks matches byte-order marks at the start of any line, which is
// where they end up when files are concatenated.
var leadingMarks = regexp.MustCompile("(?m)^\ufeff+")

// Decode converts text in UTF-8 or UTF-16, with any style of line ending, to
// UTF-8 with line feeds. It leaves the characters inside each line unchanged,
// because they may be a user's data. name is used only in error messages.
func Decode(name string, b []byte) (string, error) {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(b, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(b, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	}
	// Reject a file that starts as UTF-16 but has had UTF-8 text appended to
	// it. Such a file is recognized by an odd length, or by five dashes in
	// UTF-8, as at the start of a PEM block.
	if order != nil && len(b)%2 == 0 && !bytes.Contains(b, []byte("-----")) {
		var whole bool
		b, whole = decodeUTF16(b, order)
		if !whole {
			return "", exit.Usagef("%s: line %d has an unpaired UTF-16 surrogate", name, 1+bytes.Count(b, []byte("\n")))
		}
	} else if order != nil || bytes.IndexByte(b, 0) >= 0 {
		return "", exit.Usagef("%s is binary, or mixes encodings: it must be text, "+
			"in UTF-8 or in UTF-16 with a byte-order mark", name)
	}
	lineEnd := "\r\n"
	if bytes.IndexByte(b, '\n') < 0 {
		lineEnd = "\r"
	}
	return leadingMarks.ReplaceAllLiteralString(strings.ReplaceAll(string(b), lineEnd, "\n"), ""), nil
}

// decodeUTF16 converts b from UTF-16 to UTF-8. If it finds an unpaired
// surrogate, it returns the text up to that point, and whole is false.
func decodeUTF16(b []byte, order binary.ByteOrder) (text []byte, whole bool) {
	for ; len(b) > 0; b = b[2:] {
		r := rune(order.Uint16(b))
		if utf16.IsSurrogate(r) {
			b = b[2:]
			if len(b) == 0 {
				return text, false
			}
			r = utf16.DecodeRune(r, rune(order.Uint16(b)))
			if r == utf8.RuneError {
				return text, false
			}
		}
		text = utf8.AppendRune(text, r)
	}
	return text, true
}
