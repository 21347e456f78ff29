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

// mapping says which znodes hold a provider's configuration, and what their keys are.
type mapping struct {
	root     string
	document bool   // made by Znode
	delim    string // koanf's; unused for a document
}

// isDirectory reports whether a znode is no key. A directory stays one when it has
// lost its last child. A znode that was created without data may get children next,
// and as an empty string it would replace all defaults below it.
func (m mapping) isDirectory(z zk.Znode) bool {
	if m.document || z.Data != "" {
		return false
	}
	return z.Path == m.root || z.Stat.NumChildren > 0 || z.Stat.Cversion != 0 || z.Stat.Version == 0
}

// nest turns the znodes that have values into nested maps. koanf wants no
// delimiter in their keys, and would pick one of two spellings by chance.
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

// byteOrderMark is what some editors put before a text.
const byteOrderMark = "\ufeff"

// maxNumber is the length of the longest float64. More digits are a key or an id.
const maxNumber = 24

// typed returns a number, a bool or a duration without what echo or an editor has added,
// because koanf reads "8080\n" as 0. Other text stays whole: it may be a key that is in use.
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

// days matches the unit that koanf adds to those of package time, with its number.
var days = regexp.MustCompile(`(\d+\.?\d*|\.\d+)d`)

// isDuration converts days as koanf does, because too many are no duration: "1234567d" is an id.
func isDuration(text string) bool {
	_, err := time.ParseDuration(days.ReplaceAllStringFunc(text, func(match string) string {
		n, _ := strconv.ParseFloat(strings.TrimSuffix(match, "d"), 64) // an infinity is no duration either
		return strconv.FormatFloat(24*n, 'f', 9, 64) + "h"
	}))
	return err == nil
}

// put stores a value in nested maps, and reports whether its place was free.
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
