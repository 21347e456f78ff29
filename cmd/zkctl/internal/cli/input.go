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
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/interrupt"
)

// input manages the standard input, which can carry a znode's data, answers to
// confirmation prompts, or the commands of the shell.
type input struct {
	in          io.Reader
	prompts     io.Writer
	hasCommands bool                                // the shell reads its commands from in
	literal     bool                                // DATA arguments are plain text, as in zkCli
	ask         func(prompt string) (string, error) // the interactive shell's line editor, or nil
}

// confirm asks the user a yes-or-no question, and returns nil only if the
// answer is yes. It fails if the standard input is not a terminal.
func (i *input) confirm(question string) error {
	question += " [y/N] "
	var line string
	var err error
	switch {
	case i.ask != nil:
		line, err = i.ask(question)
	case isTerminal(i.in):
		fmt.Fprint(i.prompts, question)
		line, err = bufio.NewReader(interrupt.Reader(i.in)).ReadString('\n')
	default:
		return exit.Usagef("no terminal to confirm on: use --yes")
	}
	if err != nil && err != io.EOF {
		return err
	}
	switch strings.ToLower(strings.TrimSpace(line)) {
	case "y", "yes":
		return nil
	}
	return exit.Usagef("not done")
}

// parseData returns the bytes that a DATA argument stands for.
func (i *input) parseData(text string) ([]byte, error) {
	switch {
	case i.literal:
	case text == "-":
		if i.hasCommands {
			return nil, exit.Usagef("- cannot be used: commands are being read from the standard input")
		}
		return io.ReadAll(interrupt.TextReader(i.in))
	case strings.HasPrefix(text, "@"):
		b, err := interrupt.ReadFile(text[1:])
		if err != nil {
			return nil, exit.AsUsage(err)
		}
		return b, nil
	case strings.HasPrefix(text, "text:"):
		return []byte(text[len("text:"):]), nil
	case strings.HasPrefix(text, "0x"):
		b, err := hex.DecodeString(text[2:])
		if err != nil {
			return nil, exit.Usagef("%s: %w", text, err)
		}
		return b, nil
	case strings.HasPrefix(text, "base64:"):
		return decodeBase64(text[len("base64:"):])
	}
	return []byte(text), nil
}

func decodeBase64(text string) ([]byte, error) {
	b, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, exit.Usagef("base64:%s: %w", text, err)
	}
	return b, nil
}

// isTerminal reports whether in is os.Stdin and is connected to a terminal.
func isTerminal(in io.Reader) bool {
	if in != os.Stdin {
		return false
	}
	_, err := liner.TerminalMode()
	return err == nil
}

// confirmUnless returns the function with which a command asks for
// confirmation. If the user has passed --yes, that function succeeds without
// asking.
func (i *input) confirmUnless(yes bool) func(question string) error {
	if yes {
		return func(string) error { return nil }
	}
	return i.confirm
}
