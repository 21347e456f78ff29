// SPDX-License-Identifier: Apache-2.0

package textfile

import (
	"bytes"
	"encoding/binary"
	"os"
	"strings"
	"unicode/utf16"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

// File is a decoded text file. It is comparable, so that a caller can detect a
// change.
type File struct{ Name, Text string }

// Read reads a file and decodes it.
func Read(name string) (File, error) {
	b, err := os.ReadFile(name)
	if err != nil {
		return File{}, exit.AsUsage(err)
	}
	text, err := Decode(name, b)
	return File{name, text}, err
}

// Decode converts UTF-8 or UTF-16 with any line ends to plain UTF-8. It drops
// byte-order marks everywhere, because concatenated files have them in the
// middle. name is for errors.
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
		units := make([]uint16, len(b)/2)
		for i := range units {
			units[i] = order.Uint16(b[2*i:])
		}
		b = []byte(string(utf16.Decode(units)))
	} else if order != nil || bytes.IndexByte(b, 0) >= 0 {
		return "",
			exit.Usagef("%s is binary, or of several encodings: it must be text, as certificates in PEM are", name)
	}
	return strings.NewReplacer("\ufeff", "", "\r\n", "\n", "\r", "\n").Replace(string(b)), nil
}
