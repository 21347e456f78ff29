// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"bytes"
	"go/scanner"
	"go/token"
	"os"
	"path/filepath"
)

// Counts holds the totals for one file, or for several files together.
type Counts struct {
	Files  int
	Lines  int
	Words  int
	Idents int
}

// Add adds o to c.
func (c *Counts) Add(o Counts) {
	c.Files += o.Files
	c.Lines += o.Lines
	c.Words += o.Words
	c.Idents += o.Idents
}

// CountFile counts the lines, words and identifiers of a file, whose path is
// relative to dir.
func CountFile(dir, file string) (Counts, error) {
	src, err := os.ReadFile(filepath.Join(dir, filepath.FromSlash(file)))
	if err != nil {
		return Counts{}, err
	}
	return countBytes(src), nil
}

func countBytes(src []byte) Counts {
	c := Counts{Files: 1, Lines: bytes.Count(src, []byte{'\n'})}
	if n := len(src); n > 0 && src[n-1] != '\n' {
		c.Lines++
	}
	for range bytes.FieldsSeq(src) {
		c.Words++
	}
	set := token.NewFileSet()
	var s scanner.Scanner
	s.Init(set.AddFile("", set.Base(), len(src)), src, nil, 0) // ignore errors: some files are invalid on purpose
	for {
		_, tok, _ := s.Scan()
		switch tok {
		case token.IDENT:
			c.Idents++
		case token.EOF:
			return c
		}
	}
}
