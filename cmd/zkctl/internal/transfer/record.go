// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/wire"
)

// Record is a znode in a backup or an export, which has one JSON object a line.
type Record struct {
	Path     string   `json:"path"`
	Data     *string  `json:"data"`               // null is null, not empty
	Encoding string   `json:"encoding,omitempty"` // base64 where the data is not text
	ACL      []string `json:"acl,omitempty"`      // if omitted, an existing ACL stays

	// These apply when the znode is created. Servers do not report them.
	Container bool   `json:"container,omitempty"`
	TTL       string `json:"ttl,omitempty"`

	Creates int64 `json:"-"` // how many children were ever created, as far as that is known
}

func (r *Record) SetData(b []byte) {
	r.Data, r.Encoding = nil, ""
	if b == nil {
		return
	}
	text := string(b)
	if !utf8.Valid(b) {
		text, r.Encoding = base64.StdEncoding.EncodeToString(b), "base64"
	}
	r.Data = &text
}

func (r *Record) decodeData() ([]byte, error) {
	switch {
	case r.Data == nil:
		return nil, nil
	case r.Encoding == "":
		return []byte(*r.Data), nil
	case r.Encoding == "base64":
		b, err := base64.StdEncoding.DecodeString(*r.Data)
		if err != nil {
			return nil, exit.Usagef("%s: its data is no base64: %w", r.Path, err)
		}
		return b, nil
	}
	return nil, exit.Usagef("%s: unknown encoding %q", r.Path, r.Encoding)
}

// createOp creates the znode.
func (r *Record) createOp(path string) (wire.Op, error) {
	data, err := r.decodeData()
	if err != nil {
		return wire.Op{}, err
	}
	mode := zk.Persistent
	if r.Container {
		mode = zk.Container
	}
	acl, err := r.parseACL()
	op := wire.OpCreate(path, data, mode).WithACL(acl...)
	if r.TTL != "" && err == nil {
		var ttl time.Duration
		if ttl, err = tree.ParseTTL(r.TTL); err != nil || r.Container {
			return op, exit.Usagef("%s: ttl is a time such as 90s, and not for a container", r.Path)
		}
		op = op.WithTTL(ttl)
	}
	return op, err
}

func (r *Record) parseACL() ([]zk.ACL, error) {
	if len(r.ACL) == 0 {
		return zk.OpenACL(), nil
	}
	var acl []zk.ACL
	for _, text := range r.ACL {
		e, err := tree.ParseACLEntry(text)
		if err != nil {
			return nil, exit.Usagef("%s: %w", r.Path, err)
		}
		acl = append(acl, e)
	}
	return acl, nil
}

// ReadRecords reads JSON objects, one after the other or in an array. It skips
// the header and footer of a backup, so that an edited backup can be imported.
func ReadRecords(b []byte) (list []*Record, err error) {
	d := json.NewDecoder(bytes.NewReader(b))
	at := func() int { // the line in which the next one begins
		rest := bytes.TrimLeft(b[d.InputOffset():], " \t\r\n,")
		return 1 + bytes.Count(b[:len(b)-len(rest)], []byte("\n"))
	}
	array := bytes.HasPrefix(bytes.TrimSpace(b), []byte("["))
	if array {
		d.Token()
	}
	seen := map[string]bool{}
	for d.More() {
		var r struct {
			Record
			Backup, Znodes *int
		}
		if err := d.Decode(&r); err != nil {
			return nil, exit.Usagef("line %d: %w", at(), err)
		}
		if r.Backup != nil || r.Znodes != nil {
			continue
		}
		if err := zk.ValidPath(r.Path); err != nil {
			return nil, exit.Usagef("line %d: path %q: %w", at(), r.Path, err)
		}
		if seen[r.Path] {
			return nil, exit.Usagef("line %d: %s is there twice", at(), r.Path)
		}
		if _, err := r.createOp(r.Path); err != nil {
			return nil, fmt.Errorf("line %d: %w", at(), err)
		}
		seen[r.Path] = true
		list = append(list, &r.Record)
	}
	if array {
		if _, err := d.Token(); err != nil {
			return nil, exit.Usagef("line %d: the array has no end", at())
		}
	}
	if _, err := d.Token(); err != io.EOF {
		return nil, exit.Usagef("line %d: something follows that is no znode", at())
	}
	slices.SortFunc(list, func(a, b *Record) int { return tree.Compare(a.Path, b.Path) })
	return list, nil
}
