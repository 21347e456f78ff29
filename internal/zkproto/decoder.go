// SPDX-License-Identifier: Apache-2.0

package zkproto

import (
	"encoding/binary"
	"time"

	"github.com/zk/zk"
)

// Decoder reads the fields of a jute record in order. Once a field cannot be
// read, the Decoder reads nothing more, so the caller only needs to check Err
// once, after the last field.
//
// The slices that Take, Buffer and Rest return share memory with the input. All
// other methods return copies.
type Decoder struct {
	rest      []byte
	failed    bool
	malformed error
}

// NewDecoder returns a Decoder that reads from b. If decoding fails, the
// Decoder's Err method returns the error that was passed as the argument
// malformed. The caller supplies that error because only the caller knows
// whether b is a bad request or part of a damaged file.
func NewDecoder(b []byte, malformed error) *Decoder {
	return &Decoder{rest: b, malformed: malformed}
}

// Err returns nil if all fields so far could be read, and otherwise the error
// that was passed to NewDecoder.
func (d *Decoder) Err() error {
	if d.failed {
		return d.malformed
	}
	return nil
}

// Fail marks the record as malformed. Call it when a field could be read, but
// its value is invalid.
func (d *Decoder) Fail() { d.failed, d.rest = true, nil }

// Rest returns the bytes that have not been read yet, or nil after a failure.
func (d *Decoder) Rest() []byte { return d.rest }

// Take reads the next n bytes. If fewer are left, it marks the record as
// malformed and returns nil.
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

// Bool reads one byte, and reports whether it is nonzero.
func (d *Decoder) Bool() bool { return d.Byte() != 0 }

// Int reads a four-byte integer.
func (d *Decoder) Int() int32 {
	if p := d.Take(4); p != nil {
		return int32(binary.BigEndian.Uint32(p))
	}
	return 0
}

// Long reads an eight-byte integer.
func (d *Decoder) Long() int64 {
	if p := d.Take(8); p != nil {
		return int64(binary.BigEndian.Uint64(p))
	}
	return 0
}

// Text reads a required string. A null string makes the record malformed.
func (d *Decoder) Text() string { return string(d.Take(int(d.Int()))) }

// NullableText reads a string that may be null. It returns "" for null.
func (d *Decoder) NullableText() string { return string(d.Buffer()) }

// Buffer reads a byte buffer. It returns nil for a null buffer, which the
// protocol distinguishes from an empty buffer.
func (d *Decoder) Buffer() []byte {
	n := d.Int()
	if n == -1 {
		return nil
	}
	return d.Take(int(n))
}

// Count reads the number of items in a vector, which is -1 for a null vector.
// size is the minimum encoded size of one item, in bytes. Count fails if the
// remaining input is too short for that many items, so that a forged length is
// rejected before the caller allocates memory for it.
func (d *Decoder) Count(size int) int {
	n := int(d.Int())
	if n < -1 || n > len(d.rest)/size {
		d.Fail()
		return 0
	}
	return n
}

// Texts reads a vector of strings. It returns nil for a null or empty vector.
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

// ACL reads a vector of ACL entries. It returns nil for a null or empty vector.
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

// Stat reads a Stat in the format of the client protocol. It cannot be used for
// ZooKeeper's snapshot files, which store a different record.
func (d *Decoder) Stat() (st zk.Stat) {
	st.Czxid, st.Mzxid = zk.Zxid(d.Long()), zk.Zxid(d.Long())
	st.Ctime, st.Mtime = time.UnixMilli(d.Long()), time.UnixMilli(d.Long())
	st.Version, st.Cversion, st.Aversion = d.Int(), d.Int(), d.Int()
	st.EphemeralOwner = zk.SessionID(d.Long())
	st.DataLength, st.NumChildren = int(d.Int()), int(d.Int())
	st.Pzxid = zk.Zxid(d.Long())
	return st
}
