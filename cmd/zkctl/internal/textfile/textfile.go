// SPDX-License-Identifier: Apache-2.0

package textfile

import (
	"bytes"
	"io"
	"strings"
	"sync"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/interrupt"
)

// NewReader returns a reader that removes the byte order mark from the start of
// r, and converts r to UTF-8 if the mark says that it is in UTF-16. All other
// input passes through unchanged, including binary data.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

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
	// The parsers cannot do this themselves. For example, the properties loader
	// misreads a backslash before CRLF, and files that were concatenated have
	// byte order marks in the middle.
	return File{name, strings.NewReplacer("\ufeff", "", "\r\n", "\n", "\r", "\n").Replace(text)}, err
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

// Decode converts the contents of the named file as [NewReader] does, and
// checks that the result is text. The check rejects, for example, a certificate
// in DER, or a UTF-8 file to which PowerShell has appended UTF-16.
func Decode(name string, b []byte) (string, error) {
	text, err := io.ReadAll(NewReader(bytes.NewReader(b)))
	if bytes.IndexByte(text, 0) >= 0 {
		return "", exit.Usagef("%s is binary, or mixes encodings: it must be text, "+
			"in UTF-8 or in UTF-16 with a byte-order mark", name)
	}
	return string(text), err
}
