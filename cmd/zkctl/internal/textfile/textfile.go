// SPDX-License-Identifier: Apache-2.0

package textfile

import (
	"bufio"
	"bytes"
	"io"
	"math"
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

// Read reads and decodes a file that contains settings or keys. The file's lines
// may end in LF or CRLF, and all lines of the result end in LF.
//
// If name is a pipe, it is read only once, and later calls return the same
// text.
func Read(name string) (File, error) {
	b, err := readBytes(name)
	if err != nil {
		return File{}, exit.AsUsage(err)
	}
	text, err := Decode(name, b)
	if err != nil {
		return File{}, err
	}
	var all strings.Builder
	lines := bufio.NewScanner(strings.NewReader(text))
	lines.Buffer(nil, math.MaxInt) // with no limit on a line, Scan cannot fail
	for lines.Scan() {
		if strings.Contains(lines.Text(), "\r") { // a comment would hide all the lines after it
			return File{}, exit.Usagef("%s has a carriage return in the middle of a line: "+
				"end lines with LF or CRLF", name)
		}
		// Files that were concatenated, such as the certificates of a bundle,
		// leave their byte order marks at the start of a line.
		all.WriteString(strings.TrimLeft(lines.Text(), "\ufeff") + "\n")
	}
	return File{name, all.String()}, nil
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
