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

// File is a file that people write: certificates, keys, a secret. Two are equal if they say the same.
type File struct{ Name, Text string }

// Read reads a file as any editor saves it: with a byte-order mark, which is no part of the text, with the line ends of
// any system, and as UTF-16. Files that were joined have such marks in their midst.
func Read(name string) (File, error) {
	b, err := os.ReadFile(name)
	if err != nil {
		return File{}, exit.AsUsage(err)
	}
	text, err := Decode(name, b)
	return File{name, text}, err
}

// Decode is what readText makes of a file's bytes.
func Decode(name string, b []byte) (string, error) {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(b, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(b, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	}
	if order != nil && len(b)%2 == 0 && !bytes.Contains(b, []byte("-----")) { // else something else was joined to it
		units := make([]uint16, len(b)/2)
		for i := range units {
			units[i] = order.Uint16(b[2*i:])
		}
		b = []byte(string(utf16.Decode(units)))
	} else if order != nil || bytes.IndexByte(b, 0) >= 0 {
		return "", exit.Usagef("%s is binary, or of several encodings: it must be text, as certificates in PEM are", name)
	}
	return strings.NewReplacer("\ufeff", "", "\r\n", "\n", "\r", "\n").Replace(string(b)), nil
}
