// SPDX-License-Identifier: Apache-2.0

package zkkoanf

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

var (
	errNotLeaf = errors.New("only the leaves below a configuration's root may have data")
	errSameKey = errors.New("another znode has this key, or one above or below it: koanf's delimiter is like a slash")
)

// mapping describes which znodes hold a Provider's configuration, and how their
// paths map to koanf keys.
type mapping struct {
	root     string
	document bool   // the root holds one document (see Znode)
	delim    string // koanf's key delimiter; unused for a document
}

// isDirectory reports whether z only groups other znodes, and so does not
// become a koanf key. A znode without data is a directory in these cases:
//
//   - It is the Provider's root.
//   - It has children, or used to have some.
//   - Its data has never been set, so it may be about to get children. If it
//     became a koanf key with an empty string, it would override all of the
//     program's defaults below that key.
func (m mapping) isDirectory(z zk.Znode) bool {
	if m.document || z.Data != "" {
		return false
	}
	return z.Path == m.root || z.Stat.NumChildren > 0 || z.Stat.Cversion != 0 || z.Stat.Version == 0
}

// nest converts the znodes that have values into the nested maps that koanf
// expects.
//
// The map keys must not contain koanf's delimiter, so a znode name that
// contains the delimiter is split into nested keys. Two znodes such as db/host
// and db.host then have the same key. nest reports this as an error, because
// koanf would pick one of the two values at random.
func (m mapping) nest(values []zk.Znode) (map[string]any, error) {
	config := map[string]any{}
	for _, z := range values {
		if z.Path == m.root || z.Stat.NumChildren > 0 {
			return nil, &recipes.DecodeError{Path: z.Path, Zxid: z.Stat.Mzxid, Err: errNotLeaf}
		}
		key := strings.TrimPrefix(z.Path[len(m.root):], "/")
		if !put(config, strings.ReplaceAll(key, m.delim, "/"), typed(z.Data)) {
			return nil, &recipes.DecodeError{Path: z.Path, Zxid: z.Stat.Mzxid, Err: errSameKey}
		}
	}
	return config, nil
}

// byteOrderMark is the Unicode byte order mark, which some editors put at the
// start of a text file.
const byteOrderMark = "\ufeff"

// maxNumber is the length of the longest float64 in text form. A longer string
// of digits is assumed to be a secret key or an ID, and not a number.
const maxNumber = 24

// typed cleans up a number, a bool or a duration so that koanf can parse it. It
// removes the trailing newline and the byte order mark that echo or an editor
// may have added. For example, koanf would otherwise read "8080\n" as 0. Any
// other kind of text is returned unchanged, because it may be a secret key that
// is already in use with those extra bytes.
func typed(data string) string {
	line := strings.TrimPrefix(data, byteOrderMark)
	if rest, ended := strings.CutSuffix(line, "\n"); ended {
		line = strings.TrimSuffix(rest, "\r")
	}
	if line != data && (isNumberOrBool(line) || isDuration(line)) {
		return line
	}
	return data
}

func isNumberOrBool(text string) bool {
	_, noInt := strconv.ParseInt(text, 0, 64)
	_, noFloat := strconv.ParseFloat(text, 64)
	_, noBool := strconv.ParseBool(text)
	return len(text) <= maxNumber && (noInt == nil || noFloat == nil || noBool == nil)
}

// days matches a number of days in a duration, such as "30d". koanf accepts
// this unit in addition to the units of package time.
var days = regexp.MustCompile(`(\d+\.?\d*|\.\d+)d`)

// isDuration reports whether koanf can parse text as a duration. It converts
// days to hours as koanf does, instead of only checking the syntax, because too
// many days overflow a duration. For example, "1234567d" is an ID and not a
// duration.
func isDuration(text string) bool {
	_, err := time.ParseDuration(days.ReplaceAllStringFunc(text, func(match string) string {
		// The error can be ignored. On overflow n is infinite, which
		// ParseDuration rejects.
		n, _ := strconv.ParseFloat(strings.TrimSuffix(match, "d"), 64)
		return strconv.FormatFloat(24*n, 'f', 9, 64) + "h"
	}))
	return err == nil
}

// put stores value in the nested maps of config, at the slash-separated path.
// It returns false if the path conflicts with a value that is already stored.
func put(config map[string]any, path, value string) bool {
	name, rest, nested := strings.Cut(path, "/")
	_, taken := config[name]
	if !nested {
		config[name] = value
		return !taken
	}
	if !taken {
		config[name] = map[string]any{}
	}
	inner, ok := config[name].(map[string]any)
	return ok && put(inner, rest, value)
}
