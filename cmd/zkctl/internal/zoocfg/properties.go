// SPDX-License-Identifier: Apache-2.0

package zoocfg

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/textfile"
)

// Setting is a key and its value from a configuration file, together with the
// file and the line on which the setting begins.
type Setting struct {
	Key, Value string
	File       string
	Line       int
}

// String returns the setting's file, line and key, for use in messages. It
// omits the value, which may be a password.
func (s Setting) String() string { return fmt.Sprintf("%s, line %d: %s", s.File, s.Line, s.Key) }

// Errorf returns a usage error about the setting.
func (s Setting) Errorf(format string, args ...any) error {
	return exit.Usagef("%v: %s", s, fmt.Sprintf(format, args...))
}

// Int parses the value as a decimal integer in the range [least, most].
func (s Setting) Int(least, most int) (int, error) {
	n, err := strconv.Atoi(s.Value)
	if err != nil || n < least || n > most {
		return 0, s.Errorf("%q is not a number from %d to %d%s", s.Value, least, most, commentHint(s.Value))
	}
	return n, nil
}

// Bool parses the value, which must be "true" or "false", ignoring case.
func (s Setting) Bool() (bool, error) {
	on := strings.EqualFold(s.Value, "true")
	if !on && !strings.EqualFold(s.Value, "false") {
		return false, s.Errorf("%q is neither true nor false%s", s.Value, commentHint(s.Value))
	}
	return on, nil
}

// commentHint returns a hint to append to the error for an invalid value, if
// the value contains a #. A comment at the end of a line is the most common
// cause of such errors, because Java's properties format treats it as part of
// the value.
func commentHint(value string) string {
	if strings.Contains(value, "#") {
		return "; a comment needs a line of its own"
	}
	return ""
}

// ReadSettings parses a file in Java's properties format. It returns all
// settings in file order, so a key that is repeated appears more than once.
func ReadSettings(name string) ([]Setting, error) {
	f, err := textfile.Read(name)
	if err != nil {
		return nil, err
	}
	return parseSettings(f)
}

const blanks = " \t\f"

func parseSettings(f textfile.File) (list []Setting, err error) {
	lines := strings.Split(f.Text, "\n")
	for i := 0; i < len(lines); i++ {
		line := strings.TrimLeft(lines[i], blanks)
		if line == "" || line[0] == '#' || line[0] == '!' {
			continue
		}
		s := Setting{File: f.Name, Line: i + 1}
		var joined strings.Builder
		for (len(line)-len(strings.TrimRight(line, `\`)))%2 == 1 {
			joined.WriteString(line[:len(line)-1])
			i++
			if i == len(lines) {
				line = ""
				break
			}
			line = strings.TrimLeft(lines[i], blanks)
		}
		line = joined.String() + line
		if line == "" {
			continue
		}
		key, value := splitSetting(line)
		if s.Key, err = unescape(key); err == nil {
			s.Value, err = unescape(value)
		}
		if err != nil {
			return nil, s.Errorf("%v", err)
		}
		list = append(list, s)
	}
	return list, nil
}

// splitSetting splits a line at the first unescaped =, : or blank.
func splitSetting(line string) (key, value string) {
	for i := 0; i < len(line); i++ {
		if line[i] == '\\' {
			i++
		} else if strings.IndexByte("=:"+blanks, line[i]) >= 0 {
			value = strings.TrimLeft(line[i:], blanks)
			if value != "" && (value[0] == '=' || value[0] == ':') {
				value = value[1:]
			}
			return line[:i], value
		}
	}
	return line, ""
}

var errBadEscape = errors.New(`\u needs four hex digits; write / or \\ in a path`)

// unescape resolves the escape sequences of Java's properties format, and trims
// the result as ZooKeeper does. Text that is not valid UTF-8 is decoded as
// Latin-1, which is that format's encoding.
func unescape(text string) (string, error) {
	runes := []rune(text)
	if !utf8.ValidString(text) {
		runes = runes[:0]
		for _, b := range []byte(text) {
			runes = append(runes, rune(b))
		}
	}
	var units []uint16 // UTF-16, because two \u escapes may form a surrogate pair
	for i := 0; i < len(runes); i++ {
		r := runes[i]
		if r == '\\' && i+1 < len(runes) {
			i++
			r = runes[i]
			if n := strings.IndexRune("tnrf", r); n >= 0 {
				r = rune("\t\n\r\f"[n])
			} else if r == 'u' {
				i += 4
				if i >= len(runes) {
					return "", errBadEscape
				}
				unit, err := strconv.ParseUint(string(runes[i-3:i+1]), 16, 16)
				if err != nil {
					return "", errBadEscape
				}
				units = append(units, uint16(unit))
				continue
			}
		}
		units = utf16.AppendRune(units, r)
	}
	return strings.TrimFunc(string(utf16.Decode(units)), func(r rune) bool { return r <= ' ' }), nil
}
