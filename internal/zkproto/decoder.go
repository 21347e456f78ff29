// SPDX-License-Identifier: Apache-2.0

package zkproto

import (
	"encoding/binary"
	"time"

	"github.com/zk/zk"
)

// Decoder reads the fields of a record in order. After the first failure it
// reads nothing more, so the caller checks Err once, at the end. Only Take,
// Buffer and Rest return parts of the input; everything else is a copy.
type Decoder struct {
	rest      []byte
	failed    bool
	malformed error
}

// NewDecoder reads b. Err returns malformed after a failure: the caller knows
// whether that is a bad request or a damaged file.
func NewDecoder(b []byte, malformed error) *Decoder {
	return &Decoder{rest: b, malformed: malformed}
}

// Err returns nil if all fields so far could be read.
func (d *Decoder) Err() error {
	if d.failed {
		return d.malformed
	}
	return nil
}

// Fail marks the record as malformed, for a value that the caller rejects.
func (d *Decoder) Fail() { d.failed, d.rest = true, nil }

// Rest returns what has not been read, and nothing after a failure.
func (d *Decoder) Rest() []byte { return d.rest }

// Take reads n bytes. It returns nil if there are fewer.
func (d *Decoder) Take(n int) []byte {
	if n < 0 || n > len(d.rest) {
		d.Fail()
		return nil
	}
	p := d.rest[:n:n]
	d.rest = d.rest[n:]
	return p
}

// Byte reads one byte.
func (d *Decoder) Byte() byte {
	if p := d.Take(1); p != nil {
		return p[0]
	}
	return 0
}

// Bool reads one byte, of which every value but 0 is true.
func (d *Decoder) Bool() bool { return d.Byte() != 0 }

// Int reads four bytes.
func (d *Decoder) Int() int32 {
	if p := d.Take(4); p != nil {
		return int32(binary.BigEndian.Uint32(p))
	}
	return 0
}

// Long reads eight bytes.
func (d *Decoder) Long() int64 {
	if p := d.Take(8); p != nil {
		return int64(binary.BigEndian.Uint64(p))
	}
	return 0
}

// Text reads a string that must be there: null is malformed.
func (d *Decoder) Text() string { return string(d.Take(int(d.Int()))) }

// NullableText reads a string that may be null, and is then empty.
func (d *Decoder) NullableText() string { return string(d.Buffer()) }

// Buffer returns nil for null, which is not the same as empty.
func (d *Decoder) Buffer() []byte {
	n := d.Int()
	if n == -1 {
		return nil
	}
	return d.Take(int(n))
}

// Count reads a vector's length, which is -1 for null. Each item takes at least
// size bytes, so a false length fails before the caller allocates for it.
func (d *Decoder) Count(size int) int {
	n := int(d.Int())
	if n < -1 || n > len(d.rest)/size {
		d.Fail()
		return 0
	}
	return n
}

// Texts reads a vector of strings. Null is an empty one.
func (d *Decoder) Texts() []string {
	n := d.Count(4)
	if n <= 0 {
		return nil
	}
	list := make([]string, 0, n)
	for range n {
		list = append(list, d.Text())
	}
	return list
}

// ACL reads a vector of ACL entries. Null is an empty one.
func (d *Decoder) ACL() []zk.ACL {
	n := d.Count(12)
	if n <= 0 {
		return nil
	}
	acl := make([]zk.ACL, 0, n)
	for range n {
		acl = append(acl, zk.ACL{Perm: zk.Perm(d.Int()), Scheme: d.NullableText(), ID: d.NullableText()})
	}
	return acl
}

// Stat reads a Stat as the protocol has it. Snapshots store another record.
func (d *Decoder) Stat() (st zk.Stat) {
	st.Czxid, st.Mzxid = zk.Zxid(d.Long()), zk.Zxid(d.Long())
	st.Ctime, st.Mtime = time.UnixMilli(d.Long()), time.UnixMilli(d.Long())
	st.Version, st.Cversion, st.Aversion = d.Int(), d.Int(), d.Int()
	st.EphemeralOwner = zk.SessionID(d.Long())
	st.DataLength, st.NumChildren = int(d.Int()), int(d.Int())
	st.Pzxid = zk.Zxid(d.Long())
	return st
}
