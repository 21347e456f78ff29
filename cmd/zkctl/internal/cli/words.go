// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"errors"
	"slices"
	"strings"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

// The values of --syntax. With syntaxAuto a line is read as for syntaxSh,
// unless it looks written for zkCli and would lose bytes.
const (
	syntaxAuto  = "auto"
	syntaxSh    = "sh"
	syntaxZkCli = "zkcli"
)

const blanks = " \t\r"

// The errors do not quote the line, which may have a password.
var errOpenQuote = errors.New("a quote is not closed, or the line ends in a backslash")

const syntaxAdvice = "put the word in single quotes, or choose with --syntax zkcli or --syntax sh"

// parseLine splits a line of a script or of the shell into words. differs
// reports that it has used the syntax of sh by default, and that zkCli would
// read one of the words differently.
func parseLine(line, syntax string) (words []string, differs bool, err error) {
	if syntax == syntaxZkCli {
		words, err = splitZkCli(line)
		return words, false, err
	}
	words, doubt, err := scanWords(line)
	switch {
	case errors.Is(err, errOpenQuote) && syntax == syntaxAuto:
		return nil, false, exit.Usagef("%w; for a script of zkCli, give --syntax zkcli", err)
	case err != nil || syntax == syntaxSh:
		return words, false, err
	case doubt != "":
		return nil, false, exit.Usagef("sh would drop %s, but zkCli would not: %s", doubt, syntaxAdvice)
	}
	other, _ := splitZkCli(line)
	return words, len(other) == len(words) && !slices.Equal(other, words), nil
}

// splitWords splits a line as a POSIX shell does, without expansions: quotes of
// both kinds, backslashes, and comments from a # that begins a word.
func splitWords(line string) ([]string, error) {
	words, _, err := scanWords(line)
	return words, err
}

// scanWords is splitWords. It works on bytes, so that text in any encoding stays
// as it is. doubt names a character that it has dropped although sh did not need
// it there. Such a character was probably meant as data.
func scanWords(line string) (words []string, doubt string, err error) {
	for {
		rest, err := skipBlanks(line)
		if err != nil {
			return nil, "", err
		}
		if rest == "" || rest[0] == '#' {
			if len(rest) > 1 && !strings.Contains(blanks, rest[1:2]) && awaitsData(words) {
				doubt = "the data that begins with #"
			}
			return words, doubt, nil
		}
		var word, wordDoubt string
		if word, line, wordDoubt, err = scanWord(rest); err != nil {
			return nil, "", err
		}
		words = append(words, word)
		if doubt == "" {
			doubt = wordDoubt
		}
	}
}

// skipBlanks returns line from its next word on. A carriage return before a
// word may have been meant to end a command, so it is an error.
func skipBlanks(line string) (string, error) {
	rest := strings.TrimLeft(line, blanks)
	if rest != "" && strings.Contains(line[:len(line)-len(rest)], "\r") {
		return "", exit.Usagef("a carriage return is in the middle of the line: end lines with LF or CRLF")
	}
	return rest, nil
}

// awaitsData reports whether the next word would be a znode's data.
func awaitsData(words []string) bool {
	path := slices.IndexFunc(words, func(w string) bool { return strings.HasPrefix(w, "/") })
	return path > 0 && path == len(words)-1 && (words[0] == "create" || words[0] == "set")
}

// scanWord reads the word that text begins with.
func scanWord(text string) (word, rest, doubt string, err error) {
	const special = blanks + "'\"\\#$`&|;<>()[]{}*?!~" // what people escape for sh
	var b strings.Builder
	i := 0
	for ; i < len(text) && strings.IndexByte(blanks, text[i]) < 0; i++ {
		switch c := text[i]; c {
		case '\\':
			i++
			if i == len(text) {
				return "", "", "", exit.AsUsage(errOpenQuote)
			}
			if strings.IndexByte(special, text[i]) < 0 {
				doubt = "a backslash"
			}
			b.WriteByte(text[i])
		case '\'', '"':
			open, start := i, b.Len()
			for i++; i < len(text) && text[i] != c; i++ {
				if c == '"' && (strings.HasPrefix(text[i:], `\"`) || strings.HasPrefix(text[i:], `\\`)) {
					i++
				}
				b.WriteByte(text[i])
			}
			if i == len(text) {
				return "", "", "", exit.AsUsage(errOpenQuote)
			}
			if !mayOpenQuote(text[:open]) && !strings.ContainsAny(b.String()[start:], blanks+`'"\`) {
				doubt = "the quotes inside a word"
			}
		default:
			b.WriteByte(c)
		}
	}
	return b.String(), text[i:], doubt, nil
}

// mayOpenQuote reports whether a quote after prefix is surely meant for sh. It
// is if zkCli would not read such a word as plain data.
func mayOpenQuote(prefix string) bool {
	return prefix == "" || strings.IndexByte(`'"-/`, prefix[0]) >= 0 ||
		slices.Contains([]string{"@", "text:", "base64:"}, prefix)
}

// splitZkCli splits a line as ZooKeeper's own shell does: quotes count only
// around a whole word, and nothing can be escaped. It skips a line that begins
// with #, and rejects the quotes that zkCli would silently drop.
func splitZkCli(line string) (words []string, err error) {
	for {
		if line, err = skipBlanks(line); err != nil {
			return nil, err
		}
		if line == "" || words == nil && line[0] == '#' {
			return words, nil
		}
		var word string
		if quote := line[:1]; quote == "'" || quote == `"` {
			var closed bool
			word, line, closed = strings.Cut(line[1:], quote)
			if !closed {
				return nil, exit.Usagef("a quote is not closed")
			}
			if line != "" && !strings.Contains(blanks, line[:1]) {
				return nil, exit.Usagef("a word continues after its closing quote: zkCli cannot escape quotes")
			}
		} else {
			end := strings.IndexAny(line, blanks)
			if end < 0 {
				end = len(line)
			}
			word, line = line[:end], line[end:]
		}
		words = append(words, word)
	}
}
