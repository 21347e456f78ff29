// SPDX-License-Identifier: Apache-2.0

package codec

import (
	"encoding/binary"
	"errors"
	"math"
)

var (
	// ErrShort is reported when the input ends in the middle of a value, or
	// when a length or a count in the input is too large for the bytes that
	// remain.
	ErrShort = errors.New("codec: input ends early")

	// ErrMalformed is reported for input that no encoder would write, such as a
	// varint that is out of range or longer than necessary, or a bool that is
	// neither 0 nor 1.
	ErrMalformed = errors.New("codec: malformed value")

	// ErrTrailing is reported by Done if some of the input has not been read.
	ErrTrailing = errors.New("codec: bytes after the end")
)

// AppendUvarint appends x as a variable-length integer, with seven bits in each
// byte and the least significant bits first.
func AppendUvarint(b []byte, x uint64) []byte {
	return binary.AppendUvarint(b, x)
}

// AppendVarint appends x as a zigzag-encoded variable-length integer, in which
// both positive and negative numbers near zero take few bytes.
func AppendVarint(b []byte, x int64) []byte {
	return binary.AppendVarint(b, x)
}

// AppendString appends the length of s as a uvarint, followed by the bytes of
// s.
func AppendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// AppendBytes appends the length of p as a uvarint, followed by the bytes of p.
// A nil slice and an empty slice have the same encoding.
func AppendBytes(b, p []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(p))), p...)
}

// AppendByte appends one byte.
func AppendByte(b []byte, x byte) []byte {
	return append(b, x)
}

// AppendBool appends 1 for true and 0 for false.
func AppendBool(b []byte, x bool) []byte {
	if x {
		return append(b, 1)
	}
	return append(b, 0)
}

// AppendUint64 appends x in eight bytes, big-endian.
func AppendUint64(b []byte, x uint64) []byte {
	return binary.BigEndian.AppendUint64(b, x)
}

// A Reader decodes values one after another from a byte slice, which it never
// modifies. After the first error, every method that reads a value returns a
// zero value, and Err and Done report the error. The zero Reader has empty
// input.
type Reader struct {
	b   []byte
	err error
}

// NewReader returns a Reader that reads from b.
func NewReader(b []byte) Reader {
	return Reader{b: b}
}

// Uvarint reads what AppendUvarint wrote.
func (r *Reader) Uvarint() uint64 {
	x, n := binary.Uvarint(r.b)
	switch {
	case r.err != nil:
		return 0
	case n == 0:
		r.fail(ErrShort)
		return 0
	case n < 0, n > 1 && r.b[n-1] == 0: // the number overflows, or is padded with a zero byte
		r.fail(ErrMalformed)
		return 0
	}
	r.b = r.b[n:]
	return x
}

// Varint reads what AppendVarint wrote.
func (r *Reader) Varint() int64 {
	x := r.Uvarint()
	return int64(x>>1) ^ -int64(x&1)
}

// Int32 reads a number that AppendVarint wrote. It records ErrMalformed if the
// number does not fit into an int32.
func (r *Reader) Int32() int32 {
	x := r.Varint()
	if x < math.MinInt32 || x > math.MaxInt32 {
		r.fail(ErrMalformed)
		return 0
	}
	return int32(x)
}

// String reads a string that AppendString wrote. The result is a copy, which
// does not share memory with the input.
func (r *Reader) String() string {
	return string(r.Bytes())
}

// Bytes reads a byte slice that AppendBytes wrote. The result shares memory
// with the input, but its capacity is limited, so appending to it does not
// overwrite the input. The result is nil if and only if an error has occurred.
func (r *Reader) Bytes() []byte {
	n := r.Uvarint()
	if r.err != nil {
		return nil
	}
	if n > uint64(len(r.b)) {
		r.fail(ErrShort)
		return nil
	}
	return r.take(int(n))
}

// Strings reads a count, and then that many strings. To save allocations, short
// strings share a copy of a block of the input. The blocks are small, because a
// caller that keeps one string keeps its whole block alive.
func (r *Reader) Strings() []string {
	const blockBytes = 512
	list := make([]string, r.Count(1))
	b, block := r.b, "" // block is a copy of the beginning of b
	for i := range list {
		if len(b) == 0 || b[0] >= 0x80 || int(b[0]) >= len(b) { // the length has several bytes, or is wrong
			r.b = b
			list[i] = r.String()
			if r.err != nil {
				return list
			}
			b, block = r.b, ""
			continue
		}
		end := 1 + int(b[0])
		if end > len(block) {
			block = string(b[:min(len(b), blockBytes)])
		}
		list[i], block, b = block[1:end], block[end:], b[end:]
	}
	r.b = b
	return list
}

// Byte reads one byte.
func (r *Reader) Byte() byte {
	p := r.take(1)
	if p == nil {
		return 0
	}
	return p[0]
}

// Bool reads what AppendBool wrote.
func (r *Reader) Bool() bool {
	x := r.Byte()
	if x > 1 {
		r.fail(ErrMalformed)
		return false
	}
	return x == 1
}

// Uint64 reads what AppendUint64 wrote.
func (r *Reader) Uint64() uint64 {
	p := r.take(8)
	if p == nil {
		return 0
	}
	return binary.BigEndian.Uint64(p)
}

// Count reads the number of elements in a list, encoded as a uvarint. min is
// the smallest number of bytes that one element can take, and a value below 1
// is treated as 1.
//
// If the remaining input is too short for the number of elements that was read,
// Count returns 0 and records ErrShort. The caller can therefore safely
// allocate a slice of the returned size, even if the input is corrupt.
func (r *Reader) Count(min int) int {
	if min < 1 {
		min = 1
	}
	n := r.Uvarint()
	if n > uint64(len(r.b)/min) {
		r.fail(ErrShort)
		return 0
	}
	return int(n)
}

// Len returns the number of bytes that are left to read. It returns 0 after an
// error.
func (r *Reader) Len() int {
	return len(r.b)
}

// Err returns the first error that occurred while reading, or nil.
func (r *Reader) Err() error {
	return r.err
}

// Done is called after the last value has been read. It returns the first error
// that occurred, or else ErrTrailing if some of the input has not been read.
func (r *Reader) Done() error {
	if r.err == nil && len(r.b) > 0 {
		r.fail(ErrTrailing)
	}
	return r.err
}

// take consumes and returns the next n bytes. It returns nil if and only if
// fewer than n bytes remain or an error has already occurred.
func (r *Reader) take(n int) []byte {
	if r.err != nil {
		return nil
	}
	if n > len(r.b) {
		r.fail(ErrShort)
		return nil
	}
	p := r.b[:n:n]
	if p == nil {
		p = []byte{}
	}
	r.b = r.b[n:]
	return p
}

// fail records err, unless an earlier error has been recorded. It also discards
// the remaining input, so that all later reads return zero values.
func (r *Reader) fail(err error) {
	if r.err == nil {
		r.err = err
	}
	r.b = nil
}

// Rest consumes and returns all the remaining input. The result shares memory
// with the input.
func (r *Reader) Rest() []byte { return r.take(r.Len()) }
