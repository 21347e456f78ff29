// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bufio"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/peterh/liner"
)

// confirm asks on a terminal.
func (a *app) confirm(question string) error {
	question += " [y/N] "
	var line string
	var err error
	switch {
	case a.ask != nil:
		line, err = a.ask(question)
	case isTerminal(a.in):
		fmt.Fprint(a.err, question)
		line, err = bufio.NewReader(a.in).ReadString('\n')
	default:
		return usagef("nobody can be asked here: give --yes")
	}
	if err != nil && err != io.EOF {
		return err
	}
	switch strings.ToLower(strings.TrimSpace(line)) {
	case "y", "yes":
		return nil
	}
	return usagef("not done")
}

// data is what a DATA argument means.
func (a *app) data(text string) ([]byte, error) {
	switch {
	case text == "-":
		if a.shell {
			return nil, usagef("- is the standard input, from which the commands come")
		}
		return io.ReadAll(a.in)
	case strings.HasPrefix(text, "@"):
		b, err := os.ReadFile(text[1:])
		if err != nil {
			return nil, usageError{err}
		}
		return b, nil
	case strings.HasPrefix(text, "text:"):
		return []byte(text[len("text:"):]), nil
	case strings.HasPrefix(text, "0x"):
		b, err := hex.DecodeString(text[2:])
		if err != nil {
			return nil, usagef("%s: %w", text, err)
		}
		return b, nil
	case strings.HasPrefix(text, "base64:"):
		b, err := base64.StdEncoding.DecodeString(text[len("base64:"):])
		if err != nil {
			return nil, usagef("%s: %w", text, err)
		}
		return b, nil
	}
	return []byte(text), nil
}

// isTerminal reports whether in is the standard input and that is a terminal.
func isTerminal(in io.Reader) bool {
	if in != os.Stdin {
		return false
	}
	_, err := liner.TerminalMode()
	return err == nil
}
