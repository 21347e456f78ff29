// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/surrogate"
	"github.com/zk/zk/internal/util/zkpath"
)

// ParseRecords reads an export, which is either a sequence of JSON objects or a
// JSON array of them, and returns its records sorted by zkpath.Compare. It
// skips the header and the footer of a zkctl backup, so that a backup can be
// imported even after it has been edited. Syntax errors and invalid records are
// reported with their line number.
func ParseRecords(r io.Reader) ([]*Record, error) {
	in, err := Decompress(r)
	if err != nil {
		return nil, err
	}
	if isSnapshot(in) {
		return nil, errors.New("this is a member's backup, which zkctl restore takes")
	}
	b, err := io.ReadAll(in)
	if err == nil {
		b, err = cleanText(b)
	}
	if err != nil {
		return nil, err
	}
	return parseText(b)
}

// parser parses the JSON records of an export or a zkctl backup.
type parser struct {
	text []byte
	at   int // the offset in text of the next byte to read
	list []*Record
	seen map[string]int // by path, the offset at which each record begins
}

func parseText(text []byte) ([]*Record, error) {
	p := &parser{text: text, seen: map[string]int{}}
	parse := p.parseSequence
	if p.accept('[') {
		parse = p.parseArray
	}
	if err := parse(); err != nil {
		return nil, err
	}
	slices.SortFunc(p.list, func(a, b *Record) int { return zkpath.Compare(a.Path, b.Path) })
	return p.list, nil
}

func (p *parser) errorAt(offset int, format string, args ...any) error {
	offset = min(offset, len(bytes.TrimRight(p.text, " \t\n")))
	return fmt.Errorf("line %d: %w", lineAt(p.text, offset), fmt.Errorf(format, args...))
}

// more skips white space, and reports whether any text follows. It skips
// byte-order marks too, because they appear between records if several files
// have been concatenated.
func (p *parser) more() bool {
	p.at = len(p.text) - len(bytes.TrimLeft(p.text[p.at:], " \t\n"+byteOrderMark))
	return p.at < len(p.text)
}

// accept consumes the next byte after any white space if that byte is c, and
// reports whether it did.
func (p *parser) accept(c byte) bool {
	if !p.more() || p.text[p.at] != c {
		return false
	}
	p.at++
	return true
}

func (p *parser) parseSequence() error {
	for p.more() {
		if err := p.parseObject(); err != nil {
			return err
		}
	}
	return nil
}

func (p *parser) parseArray() error {
	for first := true; !p.accept(']'); first = false {
		if !p.more() {
			return p.errorAt(p.at, "the array is not closed")
		}
		if !first && !p.accept(',') {
			return p.errorAt(p.at, "a comma is missing between the znodes of the array")
		}
		if p.accept(']') {
			return p.errorAt(p.at, "the array has a comma after its last znode")
		}
		if err := p.parseObject(); err != nil {
			return err
		}
	}
	if p.more() {
		return p.errorAt(p.at, "unexpected text after the array")
	}
	return nil
}

// field is one name and value of a JSON object.
type field struct {
	name  string
	value json.RawMessage
	at    int // the offset in the text at which the name ends
}

// readFields reads the next JSON object and returns its fields in order.
func (p *parser) readFields() (fields []field, err error) {
	begin := p.at
	if !p.accept('{') {
		found, _, _ := bytes.Cut(p.text[p.at:], []byte("\n"))
		return nil, p.errorAt(p.at, `found %.20q instead of a znode such as {"path": "/a", "data": "x"}`, found)
	}
	var object json.RawMessage
	if err := json.NewDecoder(bytes.NewReader(p.text[begin:])).Decode(&object); err != nil {
		syntax, ok := errors.AsType[*json.SyntaxError](err)
		if !ok {
			return nil, p.errorAt(begin, "the object is not closed")
		}
		// If a line is truncated, the decoder only notices at the brace that
		// begins the next line. Report the error for the truncated line
		// instead.
		at := begin + int(syntax.Offset) - 1
		if p.text[at] == '{' && p.text[at-1] == '\n' {
			return nil, p.errorAt(begin, "the object is not closed")
		}
		return nil, p.errorAt(at, "%w", err)
	}
	p.at = begin + len(object)
	d := json.NewDecoder(bytes.NewReader(object))
	for _, err = d.Token(); err == nil && d.More(); {
		var name json.Token
		if name, err = d.Token(); err == nil {
			f := field{name: fmt.Sprint(name), at: begin + int(d.InputOffset())}
			err = d.Decode(&f.value)
			fields = append(fields, f)
		}
	}
	return fields, err
}

// parseObject reads the next JSON object. A record is added to p.list, whereas
// the header or footer of a backup is checked and skipped.
func (p *parser) parseObject() error {
	p.more()
	begin := p.at
	fields, err := p.readFields()
	if err != nil {
		return err
	}
	var j jsonRecord
	var h Header
	var f footer
	has := func(name string) bool {
		return slices.ContainsFunc(fields, func(f field) bool { return strings.EqualFold(f.name, name) })
	}
	switch {
	case !has("path") && has("backup"):
		if json.Unmarshal(p.text[begin:p.at], &h) == nil && h.Format > format {
			return p.errorAt(begin, "%w", newerFormat(h.Format))
		}
		_, err := p.decodeFields(fields, []slot{
			{"backup", &h.Format, "a number"}, {"root", &h.Root, "a string"}, {"zxid", &h.Zxid, "a string"},
			{"time", &h.Time, "a time"}, {"chroot", &h.Chroot, "a string"},
		})
		return err
	case !has("path") && has("sha256"):
		_, err := p.decodeFields(fields, []slot{{"znodes", &f.Znodes, "a number"}, {"sha256", &f.Sum, "a string"}})
		return err
	}
	where, err := p.decodeFields(fields, []slot{
		{"path", &j.Path, "a string"}, {"data", &j.Data, "a string in quotes, or null"},
		{"encoding", &j.Encoding, "a string"}, {"acl", &j.ACL, "an array of strings"},
		{"aclEncoding", &j.ACLEncoding, "a string"}, {"container", &j.Container, "true or false"},
		{"ttl", &j.TTL, `a string, such as "90s"`}, {"creates", &j.Creates, "a whole number"},
	})
	if err != nil {
		return err
	}
	if !has("path") {
		return p.errorAt(begin, `"path" is missing`)
	}
	r, name, err := decodeRecord(j)
	if err != nil {
		return p.errorAt(max(where[name], begin), "%q: %w", name, err)
	}
	r.KeepData = !has("data")
	if r.KeepData && j.Encoding != "" {
		return p.errorAt(begin, `"data" is missing, though there is an "encoding"`)
	}
	if first, twice := p.seen[r.Path]; twice {
		return p.errorAt(begin, "%s appears twice, also in line %d", r.Path, lineAt(p.text, first))
	}
	p.seen[r.Path] = begin
	p.list = append(p.list, r)
	return nil
}

// slot describes a field that a JSON object may have, and the variable into
// which the field is decoded.
type slot struct {
	name string
	to   any
	kind string // describes the expected type in error messages
}

// decodeFields decodes each field into the slot with the same name, and returns
// the fields' offsets in the text, by name. Names are matched
// case-insensitively, because PowerShell users tend to capitalize them.
func (p *parser) decodeFields(fields []field, slots []slot) (where map[string]int, err error) {
	where = map[string]int{}
	for _, f := range fields {
		i := slices.IndexFunc(slots, func(s slot) bool { return strings.EqualFold(s.name, f.name) })
		if i < 0 {
			var names []string
			for _, s := range slots {
				names = append(names, s.name)
			}
			return nil, p.errorAt(f.at, "unknown field %q: the fields are %s", f.name, strings.Join(names, ", "))
		}
		s := slots[i]
		if _, twice := where[s.name]; twice {
			return nil, p.errorAt(f.at, "%q appears twice", s.name)
		}
		where[s.name] = f.at
		if json.Unmarshal(f.value, s.to) != nil {
			return nil, p.errorAt(f.at, "%q must be %s", s.name, s.kind)
		}
		if half := surrogate.FindLone(f.value); half != "" {
			return nil, p.errorAt(f.at, "%q: %s is an unpaired surrogate: give such bytes in base64", s.name, half)
		}
	}
	return where, nil
}

// decodeRecord validates j and converts it to a Record. If it fails, it also
// returns the name of the invalid field.
func decodeRecord(j jsonRecord) (r *Record, name string, err error) {
	r = &Record{Path: j.Path, Container: j.Container, Creates: j.Creates}
	if why := state.Wide.BadPath(j.Path); why != "" {
		return nil, "path", fmt.Errorf("%q: %s", j.Path, why)
	}
	for _, e := range [...][2]string{{"encoding", j.Encoding}, {"aclEncoding", j.ACLEncoding}} {
		if e[1] != "" && e[1] != "base64" {
			return nil, e[0], fmt.Errorf("unknown encoding %q: use base64, or omit it", e[1])
		}
	}
	if j.Data != nil {
		if r.Data, err = decodeBytes(*j.Data, j.Encoding); err != nil {
			return nil, "data", err
		}
	}
	if j.ACL != nil && len(j.ACL) == 0 {
		return nil, "acl", errors.New("it is empty: give an entry, or leave the field out")
	}
	for _, text := range j.ACL {
		b, err := decodeBytes(text, j.ACLEncoding)
		if err != nil {
			return nil, "acl", err
		}
		e, err := ParseACLEntry(string(b))
		if err != nil {
			return nil, "acl", err
		}
		r.ACL = append(r.ACL, e)
	}
	if j.TTL != nil {
		if r.TTL, err = ParseTTL(*j.TTL); err != nil || r.TTL < time.Millisecond {
			return nil, "ttl", fmt.Errorf("%q is not a duration between 1ms and 34 years, such as 90s", *j.TTL)
		}
		if j.Container {
			return nil, "ttl", errors.New("a container cannot have one")
		}
	}
	if j.Creates < 0 {
		return nil, "creates", errors.New("it is negative")
	}
	if j.Creates > maxCounter {
		return nil, "creates", errors.New("it is so high that the counter could overflow")
	}
	return r, "", nil
}

func decodeBytes(text, encoding string) ([]byte, error) {
	if encoding == "" {
		return append([]byte{}, text...), nil
	}
	b, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, fmt.Errorf("invalid base64: %w", err)
	}
	return b, nil
}
