// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/zk/zk"
)

// Counter is an atomic counter that all members share: a sequence of ids, a
// total, a version.
//
// Layout: the znode PATH itself, with data as Encoding says: that of Curator's
// DistributedAtomicLong by default, of its SharedCount and
// DistributedAtomicInteger, or of kazoo's Counter. PATH-lock is a wait queue
// that is used after several conflicts, and otherwise empty.
//
// Cost: Get is a local read. All calls of Add that wait on one Counter at the
// same time are one write. So share a Counter among the goroutines of a
// process, and only processes compete. Set and [Counter.CompareAndSwap] are one write
// each. A CompareAndSwap that does not swap is one round trip. A conflict costs
// one more write. Processes write one after another, and if that takes them more
// than a second, their turns are not fair. Watch is one local watch, of data and
// children, which [zk.Stats] counts as two.
//
// Every change takes effect once, whatever happens to leaders meanwhile. If the
// context of a call is canceled, the change may have taken effect:
// [zk.MaybeApplied] reports that. To generate ids at a high rate, take a Block.
type Counter struct {
	_ noCopy

	Session  zk.SessionSource
	Path     string
	Encoding Encoding
	Initial  int64 // the value while there is no znode, or empty data; it is written with the first change only

	adds combiner
}

// NewCounter returns the counter at path.
func NewCounter(s zk.SessionSource, path string) *Counter { return &Counter{Session: s, Path: path} }

// Encoding says how a Counter is stored.
type Encoding uint8

const (
	// Int64BE is eight bytes, big-endian: Curator's DistributedAtomicLong. It is the default.
	// Eight bytes that spell a decimal number, such as "10000000", were typed by somebody, and
	// are a [*DecodeError]. So it has no room for those few values, which all lie beyond ±6e17.
	// [Counter.Add] goes past them.
	Int64BE Encoding = iota
	// Int32BE is four bytes, big-endian: Curator's SharedCount and DistributedAtomicInteger.
	// Ordinary counts spell four digits too, so a typed "1000" is read as 825241648.
	Int32BE
	// ASCII is decimal text: kazoo's Counter. Use it for a counter that people set by hand.
	ASCII
)

// String names the encoding.
func (e Encoding) String() string {
	if e <= ASCII {
		return [...]string{"int64", "int32", "ascii"}[e]
	}
	return "unknown"
}

// fits reports whether the encoding has room for v.
func (e Encoding) fits(v int64) bool {
	switch e {
	case Int64BE:
		return !isDecimal(string(e.encode(v)))
	case Int32BE:
		return int64(int32(v)) == v
	}
	return true
}

// afterAJump names a number above all whose bytes are digits.
const afterAJump = "if the counter has given out numbers this large, Set it to 4200000000000000000"

// isDecimal reports whether data is a number as a shell or an editor stores it.
func isDecimal(data string) bool {
	if data[0] == 0 { // nearly every count
		return false
	}
	_, err := strconv.ParseInt(strings.TrimSpace(strings.TrimPrefix(data, "\ufeff")), 10, 64)
	return err == nil
}

func (e Encoding) encode(v int64) []byte {
	switch e {
	case Int32BE:
		return binary.BigEndian.AppendUint32(nil, uint32(v))
	case ASCII:
		return strconv.AppendInt(nil, v, 10)
	}
	return binary.BigEndian.AppendUint64(nil, uint64(v))
}

func (e Encoding) decode(data string) (int64, error) {
	switch {
	case e == ASCII:
		return strconv.ParseInt(data, 10, 64)
	case e == Int32BE && len(data) == 4:
		return int64(int32(binary.BigEndian.Uint32([]byte(data)))), nil
	case e == Int64BE && len(data) == 8:
		v := int64(binary.BigEndian.Uint64([]byte(data)))
		if isDecimal(data) {
			return 0, fmt.Errorf("%q is text, and would be %d as %v: store a number with Counter.Set; %s",
				data, v, e, afterAJump)
		}
		return v, nil
	}
	return 0, fmt.Errorf("%d bytes are not encoded as %v", len(data), e)
}

// plus returns the sum, or false if the encoding has no room for it. It passes the few values
// that read as text. A counter that releases up to 171ec3c4 took from a typed number must go on.
func (e Encoding) plus(v, delta int64) (int64, bool) {
	if delta > 0 && v > math.MaxInt64-delta || delta < 0 && v < math.MinInt64-delta {
		return v, false
	}
	sum := v + delta
	for e == Int64BE && !e.fits(sum) {
		sum += int64(cmp.Compare(delta, 0))
	}
	return sum, e.fits(sum)
}

func (c *Counter) decode(z zk.Znode) (int64, error) {
	if z.Data == "" {
		return c.Initial, nil
	}
	v, err := c.Encoding.decode(z.Data)
	if err != nil {
		return 0, &DecodeError{z.Path, z.Stat.Mzxid, err}
	}
	return v, nil
}

// begin returns the session for a call, and checks that Initial and values fit the encoding.
func (c *Counter) begin(ctx context.Context, op string, values ...int64) (*zk.Session, error) {
	s, err := session(ctx, c.Session, op, c.Path)
	if err != nil {
		return nil, err
	}
	if c.Encoding > ASCII {
		return nil, badArgument(op, c.Path, "unknown encoding")
	}
	for _, v := range append(values, c.Initial) {
		if !c.Encoding.fits(v) {
			return nil, c.overflow(v, 0)
		}
	}
	return s, nil
}

func (c *Counter) overflow(v, delta int64) error {
	if c.Encoding == Int64BE && delta == 0 {
		return fmt.Errorf("%w: %d at %s would read as text: %s", ErrOverflow, v, c.Path, afterAJump)
	}
	return fmt.Errorf("%w: %d%+d at %s does not fit into %v", ErrOverflow, v, delta, c.Path, c.Encoding)
}

// Get returns the value that this member knows, which may be stale. Without a
// znode it returns Initial. Errors: [*DecodeError] for the stored data, and those
// of every read.
func (c *Counter) Get(ctx context.Context) (int64, error) {
	s, err := c.begin(ctx, "get counter")
	if err != nil {
		return 0, err
	}
	z, err := peek(ctx, s, c.Path)
	if err != nil {
		return 0, err
	}
	return c.decode(z)
}

// Set writes the value, whatever is there, and creates the znode if it is
// missing. Errors: [ErrOverflow], and those of every write.
func (c *Counter) Set(ctx context.Context, v int64) error {
	if _, err := c.begin(ctx, "set counter", v); err != nil {
		return err
	}
	return putOn(ctx, c.Session, "set counter", c.Path, c.Encoding.encode(v))
}

// CompareAndSwap writes new if the value is old. If it returns false, the value
// was different at some time after the call began. Errors: [ErrOverflow],
// [*DecodeError], and those of every write. A call that failed can only have
// swapped if [zk.MaybeApplied] is true.
func (c *Counter) CompareAndSwap(ctx context.Context, old, new int64) (swapped bool, err error) {
	if _, err := c.begin(ctx, "compare and swap", new); err != nil {
		return false, err
	}
	err = changeOn(ctx, c.Session, "compare and swap", c.Path, func(z zk.Znode) ([]byte, bool, error) {
		v, err := c.decode(z)
		swapped = err == nil && v == old
		return c.Encoding.encode(new), swapped, err
	})
	return swapped && err == nil, err
}

// Add adds delta, which may be negative, and returns the values before and
// after. Calls on one Counter at the same time are one write, in the order of
// the calls. Errors: [ErrOverflow], only for this call; [*DecodeError] for the
// stored data; and those of every write. An Add that failed can only have
// counted if [zk.MaybeApplied] is true.
func (c *Counter) Add(ctx context.Context, delta int64) (before, after int64, err error) {
	if _, err := c.begin(ctx, "add"); err != nil {
		return 0, 0, err
	}
	err = c.adds.change(ctx, c.Session, "add", c.Path, func(z zk.Znode) ([]byte, bool, error) {
		v, err := c.decode(z)
		if err != nil {
			return nil, false, err
		}
		next, ok := c.Encoding.plus(v, delta)
		if !ok {
			return nil, false, c.overflow(v, delta)
		}
		before, after = v, next
		return c.Encoding.encode(next), delta != 0, nil
	})
	if err != nil {
		return 0, 0, err
	}
	return before, after, nil
}

// Watch yields the value, and yields it again after it has changed, as
// [Value.Watch] does. You only get the newest value, and Initial while there is
// no znode. If the stored data cannot be decoded, it yields a [*DecodeError] and
// continues. It ends as Value.Watch does.
func (c *Counter) Watch(ctx context.Context) iter.Seq2[int64, error] {
	return watchDecoded(ctx, c.Session, "watch counter", c.Path, c.decode)
}

// Block is a range of a counter's values that no other caller gets. It is safe
// for concurrent use.
type Block struct {
	_ noCopy

	first, size int64
	used        atomic.Int64
}

// Block takes a range of size values, at least one, with one Add. These are the
// values that size calls of Add(ctx, 1) would have returned as after. Values
// that you do not use are lost. Errors: those of [Counter.Add], and [zk.ErrBadArguments]
// for a size below 1.
func (c *Counter) Block(ctx context.Context, size int64) (*Block, error) {
	if size < 1 {
		return nil, badArgument("block", c.Path, "a block needs at least one value")
	}
	before, _, err := c.Add(ctx, size)
	if err != nil {
		return nil, err
	}
	return &Block{first: before + 1, size: size}, nil
}

// Next returns the next value of the block. It is false when the block is used
// up. It only adds in memory, and never waits.
func (b *Block) Next() (v int64, ok bool) {
	if n := b.used.Load(); n >= b.size {
		return 0, false
	}
	n := b.used.Add(1)
	if n > b.size {
		return 0, false
	}
	return b.first + n - 1, true
}
