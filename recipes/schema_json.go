// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/zk/zk/recipes/internal/payload"
)

// SchemaJSON is a codec that stores a [Schema] in the JSON format of Curator's
// SchemaSetLoader. The format is an array with one object for each rule:
//
//	{"name": "hosts", "path": "/app/hosts/.*", "isRegex": true, "ephemeral": "must", "canBeDeleted": true}
//
// An object may also have the fields "sequential", "watched",
// "schemaValidator", "documentation" and "metadata". Any other field is an
// error. As in Curator, "name" and "path" are required, and a znode may be
// deleted only if "canBeDeleted" is true.
//
// A Pattern with wildcards is encoded as the equivalent regular expression. The
// format cannot express Schema.Closed, so Closed is false in a decoded schema.
type SchemaJSON struct {
	// Checks maps the names used in Rule.Validator to the functions that Decode
	// puts into Rule.Check. Decode fails if a rule names a validator that is
	// not in the map.
	Checks map[string]func(path string, data []byte) error
}

type ruleJSON struct {
	Name         string            `json:"name"`
	Path         string            `json:"path"`
	IsRegex      bool              `json:"isRegex,omitempty"`
	Validator    string            `json:"schemaValidator,omitempty"`
	Doc          string            `json:"documentation,omitempty"`
	Ephemeral    Allowance         `json:"ephemeral"`
	Sequential   Allowance         `json:"sequential"`
	Watched      Allowance         `json:"watched"`
	CanBeDeleted bool              `json:"canBeDeleted"`
	Metadata     map[string]string `json:"metadata,omitempty"`
}

// Encode returns the JSON form of a schema. It returns an error unless every
// rule has a Name, and every rule with a Check function also has a Validator.
func (SchemaJSON) Encode(x *Schema) ([]byte, error) {
	if x == nil {
		return nil, errors.New("no schema")
	}
	if err := x.compile(); err != nil {
		return nil, err
	}
	list := []ruleJSON{}
	for _, r := range x.Rules {
		if r.Name == "" || r.Check != nil && r.Validator == "" {
			return nil, fmt.Errorf("the rule for %s or its validator has no name", r.Pattern)
		}
		j := ruleJSON{
			r.Name,
			r.Pattern,
			r.Regexp,
			r.Validator,
			r.Doc,
			r.Ephemeral,
			r.Sequential,
			r.Watched,
			!r.NoDelete,
			r.Metadata,
		}
		if !r.Regexp && !exact(r.Pattern) {
			var err error
			if j.Path, err = patternRegexp(r.Pattern); err != nil {
				return nil, err
			}
			j.IsRegex = true
		}
		list = append(list, j)
	}
	return json.Marshal(list)
}

// Decode parses a schema and validates its rules. If a rule is invalid, the
// error names that rule. A [Value] wraps the error in a [*DecodeError].
func (c SchemaJSON) Decode(b []byte) (*Schema, error) {
	d := json.NewDecoder(bytes.NewReader(payload.WithoutBOM(b)))
	var list []json.RawMessage
	if err := d.Decode(&list); err != nil {
		return nil, err
	}
	if _, err := d.Token(); err != io.EOF {
		return nil, errors.New("unexpected text after the schema")
	}
	x := &Schema{}
	for i, text := range list {
		j, err := decodeRule(i, text)
		if err != nil {
			return nil, err
		}
		if j.Name == "" || j.Path == "" {
			return nil, fmt.Errorf("rule %d has no name or no path", i)
		}
		r := Rule{
			Pattern: j.Path, Regexp: j.IsRegex, Ephemeral: j.Ephemeral, Sequential: j.Sequential, Watched: j.Watched,
			NoDelete: !j.CanBeDeleted, Name: j.Name, Validator: j.Validator, Doc: j.Doc, Metadata: j.Metadata,
		}
		if !r.Regexp && !exact(r.Pattern) { // Curator has no wildcards in plain paths
			return nil, fmt.Errorf("rule %q: %s is a pattern, not a path", j.Name, j.Path)
		}
		if j.Validator != "" {
			r.Check = c.Checks[j.Validator]
			if r.Check == nil {
				return nil, fmt.Errorf("rule %q: unknown validator %q", j.Name, j.Validator)
			}
		}
		x.Rules = append(x.Rules, r)
	}
	return x, x.compile()
}

// decodeRule decodes the rule with index i. Its error has the rule's name, or the
// index if the rule has no name.
func decodeRule(i int, text []byte) (j ruleJSON, err error) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err = d.Decode(&j); err == nil {
		return j, nil
	}
	var named struct{ Name string } // the decoder may have stopped before the name
	if json.Unmarshal(text, &named) != nil || named.Name == "" {
		return j, fmt.Errorf("rule %d: %w", i, err)
	}
	return j, fmt.Errorf("rule %q: %w", named.Name, err)
}
