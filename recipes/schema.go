// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/fault"
)

// Schema is a set of rules that catches mistakes in how your program uses the
// tree. The rules say which znodes are ephemeral or sequential, which are
// watched, which must not be deleted, and what data they may hold. [Schema.On]
// wraps a session so that it rejects operations that break a rule:
//
//	schema := &recipes.Schema{Rules: []recipes.Rule{
//		{Pattern: "/workers/*", Ephemeral: recipes.Must},
//	}}
//	_, err := schema.On(s).Create(ctx, "/workers/7", nil, zk.Persistent) // a *SchemaError
//
// To check an operation without sending it, use [Schema.Validate]. All methods
// are safe for concurrent use.
//
// The ensemble does not enforce a schema, so programs that do not use it can
// still break its rules. A schema is also independent of access control lists.
//
// The schema checks each operation separately, before it is sent, and sees only
// the path that the caller passed. A sequential znode is therefore checked
// without its sequence number. Missing parents that [zk.Parents] creates along
// the way are not checked at all.
//
// # Cost
//
// A check uses only the caller's CPU time. A rule for an exact path is found
// with one lookup, whereas patterns are tried one after another.
//
// # Sharing a schema with Curator
//
// A schema has no znodes of its own, but you can store it in a [Value] with the
// codec [SchemaJSON]. Curator's SchemaSetLoader reads that format, and
// SchemaJSON reads Curator's schemas.
type Schema struct {
	_ noCopy

	// Rules lists the rules, and must not be changed after the Schema is first
	// used. Only one rule applies to a path: the rule for that exact path if
	// there is one, and otherwise the first rule whose pattern matches.
	Rules []Rule

	// Closed rejects changes and watches of any znode that no rule matches.
	Closed bool

	once     sync.Once
	exact    map[string]*Rule
	patterns []patternRule
	err      error // set if the rules are invalid
}

type patternRule struct {
	re   *regexp.Regexp
	rule *Rule
}

// Allowance says whether a [Rule] allows, requires or forbids a property, such
// as a znode being ephemeral or a read setting a watch.
type Allowance uint8

const (
	// Can allows operations with and without the property. It is the default.
	Can Allowance = iota
	// Must requires operations to have the property that a field of the Rule
	// stands for. Depending on the field, the schema then accepts only
	// ephemeral creates, only sequential creates, or only reads that set a
	// watch.
	Must
	// Cannot forbids the property. Depending on which field of the Rule is set
	// to Cannot, the schema rejects an ephemeral create, a sequential create,
	// or a watch.
	Cannot
)

// String returns "can", "must" or "cannot".
func (a Allowance) String() string {
	if a <= Cannot {
		return [...]string{"can", "must", "cannot"}[a]
	}
	return "unknown"
}

// MarshalText returns the same text as [Allowance.String], or an error if the
// Allowance is not one of the defined constants.
func (a Allowance) MarshalText() ([]byte, error) {
	if a > Cannot {
		return nil, errAllowance(strconv.Itoa(int(a)))
	}
	return []byte(a.String()), nil
}

// UnmarshalText parses the text that [Allowance.MarshalText] returns, ignoring
// case.
func (a *Allowance) UnmarshalText(b []byte) error {
	i := slices.Index([]string{"can", "must", "cannot"}, strings.ToLower(string(b)))
	if i < 0 {
		return errAllowance(strconv.Quote(string(b)))
	}
	*a = Allowance(i)
	return nil
}

func errAllowance(value string) error { return errors.New(value + " is neither can, must nor cannot") }

// Rule restricts the operations on the paths that match its Pattern, as part of
// a [Schema]. A Rule that has only a Pattern allows everything.
type Rule struct {
	// Pattern selects the paths to which the rule applies. It is a path that
	// may contain these wildcards:
	//
	//   - In a pattern, a name in braces matches any one path segment. For
	//     example, /app/{tenant}/conf matches /app/acme/conf.
	//   - A star matches any characters within one segment.
	//   - A final /** matches everything below the path before it.
	//
	// If Regexp is true, Pattern is instead a regular expression that must
	// match the whole path.
	Pattern string
	Regexp  bool

	Ephemeral  Allowance // whether created znodes are ephemeral
	Sequential Allowance // whether created znodes are sequential
	Watched    Allowance // whether reads set a watch; Must rejects reads without one
	NoDelete   bool

	// Check, if not nil, validates the data of each create and set. If it
	// returns an error, the write is rejected with a *SchemaError that wraps
	// the error. A nil data argument stands for ZooKeeper's null data. Check
	// runs on the writer's goroutine, and may be called concurrently.
	Check func(path string, data []byte) error

	// The fields below are used for documentation, and by SchemaJSON.
	Name      string // must be unique within the Schema, unless it is empty
	Validator string // the name of Check in SchemaJSON.Checks
	Doc       string
	Metadata  map[string]string
}

func (r *Rule) title() string {
	switch {
	case r == nil:
		return ""
	case r.Name != "":
		return r.Name
	}
	return r.Pattern
}

// SchemaError reports an operation that a [Schema] does not allow. The
// operation was not sent to the ensemble.
type SchemaError struct {
	Op   string // the name of the rejected operation
	Path string
	Rule string // the rule's name, or else its pattern; "" if no rule matches Path
	Err  error  // the reason, which is the error from Rule.Check if that function rejected the data
}

// Error returns a message that names the operation, the path and the rule.
func (e *SchemaError) Error() string {
	if e.Rule == "" {
		return fmt.Sprintf("recipes: %s %s: %v", e.Op, e.Path, e.Err)
	}
	return fmt.Sprintf("recipes: %s %s: violates rule %q: %v", e.Op, e.Path, e.Rule, e.Err)
}

// Unwrap returns the reason why the operation was rejected.
func (e *SchemaError) Unwrap() error { return e.Err }

var (
	errNoRule     = errors.New("no rule matches this path")
	errNoDelete   = errors.New("it must not be deleted")
	errWatched    = errors.New("it must not be watched")
	errNotWatched = errors.New("it must be watched")
)

// compile validates and indexes the rules on its first call. Every call returns
// the result of that validation.
func (x *Schema) compile() error {
	x.once.Do(func() {
		x.exact = map[string]*Rule{}
		names, patterns := map[string]bool{}, map[string]bool{}
		for i := range x.Rules {
			r := &x.Rules[i]
			if names[r.Name] || patterns[r.Pattern] || max(r.Ephemeral, r.Sequential, r.Watched) > Cannot {
				x.err = fault.BadArgument("schema", r.Pattern,
					"duplicate name or pattern, or unknown allowance")
				return
			}
			names[r.Name], patterns[r.Pattern] = r.Name != "", true
			if !r.Regexp && exact(r.Pattern) {
				x.err = zk.ValidPath(r.Pattern)
				if x.err != nil {
					return
				}
				x.exact[r.Pattern] = r
				continue
			}
			text, err := r.Pattern, error(nil)
			if !r.Regexp {
				text, err = patternRegexp(r.Pattern)
			}
			var re *regexp.Regexp
			if err == nil {
				re, err = compileAnchored(text)
			}
			if err != nil {
				x.err = fault.BadArgument("schema", r.Pattern, err.Error())
				return
			}
			x.patterns = append(x.patterns, patternRule{re, r})
		}
	})
	return x.err
}

// rule returns the rule that applies to path, or nil if there is none. If the
// schema is Closed, a missing rule is also an error.
func (x *Schema) rule(op, path string) (*Rule, error) {
	if err := x.compile(); err != nil {
		return nil, err
	}
	if r := x.exact[path]; r != nil {
		return r, nil
	}
	for _, p := range x.patterns {
		if p.re.MatchString(path) {
			return p.rule, nil
		}
	}
	if x.Closed {
		return nil, &SchemaError{Op: op, Path: path, Err: errNoRule}
	}
	return nil, nil
}

// Validate checks an operation against the schema. It returns nil if the
// operation is allowed, a [*SchemaError] if it is not, and [zk.ErrBadArguments]
// if the schema's own rules are invalid. Only creates, sets and deletes are
// restricted, so other operations are always allowed.
func (x *Schema) Validate(op zk.Op) error { return x.validate(op, op.Path()) }

// validate is Validate, but checks the operation as if it had the given path.
func (x *Schema) validate(op zk.Op, path string) error {
	switch op.Name() {
	case "create", "set", "delete":
	default:
		return x.compile()
	}
	r, err := x.rule(op.Name(), path)
	if r == nil || err != nil {
		return err
	}
	if err := r.allows(op, path); err != nil {
		return &SchemaError{Op: op.Name(), Path: path, Rule: r.title(), Err: err}
	}
	return nil
}

func (r *Rule) allows(op zk.Op, path string) error {
	switch op.Name() {
	case "delete":
		if r.NoDelete {
			return errNoDelete
		}
		return nil
	case "create":
		for _, is := range []struct {
			what    string
			allowed Allowance
			is      bool
		}{
			{"ephemeral", r.Ephemeral, op.Mode()&zk.Ephemeral != 0},
			{"sequential", r.Sequential, op.Mode()&zk.Sequential != 0},
		} {
			if is.allowed == Must && !is.is || is.allowed == Cannot && is.is {
				return fmt.Errorf("it %v be %s", is.allowed, is.what)
			}
		}
	}
	if r.Check == nil {
		return nil
	}
	return r.Check(path, op.Data())
}

// ValidateRead is like [Schema.Validate], but checks a read of path. The watch
// argument says whether the read sets a watch.
func (x *Schema) ValidateRead(path string, watch bool) error {
	r, err := x.rule("read", path)
	if !watch && err != nil { // a Closed schema still allows reads without a watch
		return x.err
	}
	if r == nil || err != nil {
		return err
	}
	switch {
	case watch && r.Watched == Cannot:
		err = errWatched
	case !watch && r.Watched == Must:
		err = errNotWatched
	default:
		return nil
	}
	return &SchemaError{Op: "read", Path: path, Rule: r.title(), Err: err}
}

// The functions below handle path patterns. In a pattern, a segment in braces,
// as in /app/{tenant}/conf, matches any one segment, a star matches any
// characters within one segment, and a final /** matches everything below.

// slotName reports whether a segment of a pattern is a placeholder in braces,
// such as {tenant}.
func slotName(name string) bool {
	return len(name) > 2 && name[0] == '{' && name[len(name)-1] == '}'
}

// exact reports whether a pattern has no wildcards, and so matches only one
// path.
func exact(pattern string) bool {
	for name := range strings.SplitSeq(pattern, "/") {
		if slotName(name) || strings.Contains(name, "*") {
			return false
		}
	}
	return true
}

// patternRegexp converts a pattern into a regular expression that is meant to
// be matched against whole paths. The expression has the same meaning in Go and
// in Java.
func patternRegexp(pattern string) (string, error) {
	if err := zk.ValidPath(pattern); err != nil {
		return "", err
	}
	var b strings.Builder
	names := strings.Split(pattern, "/")[1:]
	for i, name := range names {
		b.WriteByte('/')
		switch {
		case name == "**" && i == len(names)-1:
			b.WriteString(".+")
		case strings.Contains(name, "**"):
			return "", errors.New("** must be the last segment")
		case slotName(name):
			b.WriteString("[^/]+")
		default:
			b.WriteString(strings.ReplaceAll(regexp.QuoteMeta(name), `\*`, "[^/]*"))
		}
	}
	return b.String(), nil
}

// compileAnchored compiles a regular expression so that it matches only whole
// paths.
func compileAnchored(expression string) (*regexp.Regexp, error) {
	// The expression is first compiled alone, because a stray ) in it would close the group below.
	if _, err := regexp.Compile(expression); err != nil {
		return nil, err
	}
	return regexp.Compile("^(?:" + expression + ")$")
}
