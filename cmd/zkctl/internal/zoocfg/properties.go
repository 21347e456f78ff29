// SPDX-License-Identifier: Apache-2.0

package zoocfg

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/magiconair/properties"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/textfile"
)

// Setting is a key and its value, together with the name of the configuration
// file that contains them.
type Setting struct {
	Key, Value string
	File       string
}

// String returns the setting's file and key, for use in messages. It omits the
// value, which may be a password.
func (s Setting) String() string { return s.File + ": " + s.Key }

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

// ReadSettings parses a file in Java's properties format, and returns its
// settings in file order. If a key appears more than once, its last value wins,
// as it does in Java.
func ReadSettings(name string) ([]Setting, error) {
	f, err := textfile.Read(name)
	if err != nil {
		return nil, err
	}
	return parseSettings(f)
}

func parseSettings(f textfile.File) (list []Setting, err error) {
	// ZooKeeper reads the file as Latin-1, but most editors write UTF-8. Use
	// Latin-1 only if nothing outside ASCII is valid UTF-8, so that one comment
	// in Latin-1 cannot change a path in UTF-8.
	loader := properties.Loader{Encoding: properties.UTF8, DisableExpansion: true}
	if valid := strings.ToValidUTF8(f.Text, ""); utf8.RuneCountInString(valid) == len(valid) {
		loader.Encoding = properties.ISO_8859_1
	}
	all, err := load(&loader, f)
	if err != nil {
		return nil, err
	}
	for _, key := range all.Keys() {
		s := Setting{Key: trim(key), Value: trim(all.GetString(key, "")), File: f.Name}
		// Decoding turns damaged UTF-8 and UTF-16 into U+FFFD, and also the two
		// \u escapes of a surrogate pair. Reject that character, because a path
		// that contains it would name the wrong directory.
		if strings.ContainsRune(s.Key+s.Value, utf8.RuneError) {
			return nil, s.Errorf(`a character cannot be decoded: save the file as UTF-8, and write it without \u`)
		}
		list = append(list, s)
	}
	return list, nil
}

// load parses f. If it fails, the error has the number of the line, but not the
// loader's own message, which may quote a password.
func load(loader *properties.Loader, f textfile.File) (*properties.Properties, error) {
	// Java allows a backslash at the very end, but the loader needs a newline
	// after it.
	lines := strings.Split(f.Text+"\n", "\n")
	for {
		all, err := loader.LoadBytes([]byte(strings.Join(lines, "\n")))
		if err == nil {
			return all, nil
		}
		var n int
		if _, err := fmt.Sscanf(err.Error(), "properties: Line %d:", &n); err != nil || n < 1 || n > len(lines) {
			return nil, exit.Usagef("%s is not in Java's properties format", f.Name)
		}
		// The loader rejects only a missing key and a bad \u.
		switch line := trim(lines[n-1]); {
		case strings.HasPrefix(line, "=="): // part of a heading, which ZooKeeper ignores
			lines[n-1] = ""
		case strings.HasPrefix(line, "=") || strings.HasPrefix(line, ":"):
			return nil, exit.Usagef("%s, line %d: it has no key (a comment begins with #)", f.Name, n)
		default:
			return nil, exit.Usagef(`%s, line %d: a \u lacks its four hex digits (write / or \\ in a path)`, f.Name, n)
		}
	}
}

// trim removes white space and control characters, as ZooKeeper does.
func trim(text string) string { return strings.TrimFunc(text, func(r rune) bool { return r <= ' ' }) }
