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

// File is a decoded text file. It is comparable, so that a caller can detect a
// change.
type File struct{ Name, Text string }

// Read reads a file of settings or keys and decodes it. Such a file has no use
// for a byte-order mark or a carriage return anywhere, so Read leaves none.
// A pipe is read once, and later calls return the same text.
func Read(name string) (File, error) {
	b, err := readBytes(name)
	if err != nil {
		return File{}, exit.AsUsage(err)
	}
	text, err := Decode(name, b)
	return File{name, strings.NewReplacer("\ufeff", "", "\r", "\n").Replace(text)}, err
}

// streams has the bytes of each pipe that the user has named. zkctl reads
// certificates again for each connection, when a pipe would be empty or block.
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

// leadingMarks are byte-order marks at the start of a line, where concatenated
// files have them.
var leadingMarks = regexp.MustCompile("(?m)^\ufeff+")

// Decode converts UTF-8 or UTF-16 with any line ends to UTF-8 with line feeds.
// It changes nothing inside a line, which may hold a user's data. name is for
// errors.
func Decode(name string, b []byte) (string, error) {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(b, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(b, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	}
	// Otherwise UTF-8 text was appended to it.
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

// decodeUTF16 converts b to UTF-8, up to the first surrogate without a partner.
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
