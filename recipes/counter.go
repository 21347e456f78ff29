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
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
)

// Counter is an atomic integer that all instances share. Use it for a sequence
// of IDs, a total or a version number:
//
//	ids := recipes.NewCounter(m, "/app/ids")
//	_, id, err := ids.Add(ctx, 1)
//
// To generate IDs at a high rate, reserve many with one write by calling
// [Counter.Block].
//
// Each change takes effect exactly once, even if the ensemble's leader changes
// during the call. If a call's context is canceled, the change may have taken
// effect even so, and [zk.MaybeApplied] is then true for the error.
//
// Restoring a backup resets the counter to the value that it has in the backup,
// so the numbers that were handed out since then are handed out again.
//
// # Cost
//
// Concurrent calls of Add on the same Counter are combined into one write.
// Share one Counter among the goroutines of a process, so that only processes
// compete with each other. Competing processes take turns to write, and each
// conflict costs one more write. The turns are fair as long as all competing
// processes can write once within a second. Under heavier contention, some
// processes may get more turns than others.
//
// Get is a local read. Set and [Counter.CompareAndSwap] take one write each,
// and a CompareAndSwap that does not swap takes one round trip. Watch uses one
// local watch, which [zk.Stats] counts as two because it covers both data and
// children.
//
// # Znodes
//
// The value is stored in the znode PATH. PATH-lock is a wait queue that writers
// use after several conflicts. It is empty at other times.
//
// # Sharing a counter with Curator or kazoo
//
// By default, the value is stored in the format of Curator's
// DistributedAtomicLong. Set [Encoding] to share it with Curator's SharedCount
// or DistributedAtomicInteger, or with kazoo's Counter.
type Counter struct {
	_ noCopy

	Session  zk.SessionSource
	Path     string
	Encoding Encoding

	// Initial is the counter's value while its znode is missing or empty.
	// Nothing is stored until the counter is first changed.
	Initial int64

	adds cas.Combiner
}

// NewCounter returns a Counter at the given path.
func NewCounter(src zk.SessionSource, path string) *Counter {
	return &Counter{Session: src, Path: path}
}

// Encoding is the format in which a Counter stores its value in the znode.
type Encoding uint8

const (
	// Int64BE stores the value as eight bytes in big-endian order, like
	// Curator's DistributedAtomicLong. It is the default.
	//
	// If the stored bytes read as a decimal number in text form, such as
	// "10000000", the Counter assumes that somebody typed the value by hand,
	// and returns a *DecodeError. A few integers happen to have a binary form
	// that looks like such text, so Int64BE cannot store them. They are all
	// above 6e17 or below -6e17, and Counter.Add skips over them.
	Int64BE Encoding = iota
	// Int32BE stores the value as four bytes in big-endian order, like
	// Curator's SharedCount and DistributedAtomicInteger. It cannot detect a
	// number that was typed by hand, because the bytes of ordinary counts can
	// spell four digits too. For example, the text "1000" is read as 825241648.
	Int32BE
	// ASCII stores the value as decimal text, like kazoo's Counter. Use it for
	// a counter that people set by hand.
	ASCII
)

// String returns the name of the encoding.
func (e Encoding) String() string {
	if e <= ASCII {
		return [...]string{"int64", "int32", "ascii"}[e]
	}
	return "unknown"
}

// fits reports whether the encoding can store v.
func (e Encoding) fits(v int64) bool {
	switch e {
	case Int64BE:
		return !isDecimal(string(e.encode(v)))
	case Int32BE:
		return int64(int32(v)) == v
	}
	return true
}

// afterAJump is part of the error for an Int64BE value whose bytes look like
// decimal text. A counter may have jumped to such a value (see Encoding.plus).
// The message advises the user to move the counter past all values whose eight
// bytes are ASCII digits.
const afterAJump = "if the counter has given out numbers this large, Set it to 4200000000000000000"

// isDecimal reports whether data is a decimal number in text form, as a shell
// or an editor would store it, possibly with white space or a byte order mark.
func isDecimal(data string) bool {
	if data[0] == 0 { // fast path: nearly every binary count begins with a zero byte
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

// plus returns v+delta, and reports whether the encoding can store the sum.
//
// A few Int64BE values have bytes that look like decimal text. If the sum is
// such a value, this method moves on to the next valid value instead of
// failing. The reason is that releases of zk up to commit 171ec3c4 read a
// hand-typed number as binary, which made the counter jump to one of those
// values. A counter that has jumped in this way must keep working.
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
		return 0, fault.Undecodable(z, err)
	}
	return v, nil
}

// begin returns the session for a call, and checks that Initial and values fit the encoding.
func (c *Counter) begin(ctx context.Context, op string, values ...int64) (*zk.Session, error) {
	s, err := call.Session(ctx, c.Session, op, c.Path)
	if err != nil {
		return nil, err
	}
	if c.Encoding > ASCII {
		return nil, fault.BadArgument(op, c.Path, "unknown encoding")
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

// Get returns the counter's value as the session's member knows it, so the
// result may be stale. It returns Initial if the znode does not exist. It can
// return a [*DecodeError] if the stored data cannot be decoded, and the usual
// read errors.
func (c *Counter) Get(ctx context.Context) (int64, error) {
	s, err := c.begin(ctx, "get counter")
	if err != nil {
		return 0, err
	}
	z, err := cas.Peek(ctx, s, c.Path)
	if err != nil {
		return 0, err
	}
	return c.decode(z)
}

// Set overwrites the counter's value with v, and creates the znode if it is
// missing. It can return [ErrOverflow] if the Encoding cannot store the value,
// and the usual write errors.
func (c *Counter) Set(ctx context.Context, v int64) error {
	if _, err := c.begin(ctx, "set counter", v); err != nil {
		return err
	}
	return cas.PutOn(ctx, c.Session, "set counter", c.Path, c.Encoding.encode(v))
}

// CompareAndSwap sets the counter to new if its current value equals old, and
// reports whether it did. If it returns false without an error, the value
// differed from old at some moment after the call began.
//
// CompareAndSwap can return [ErrOverflow] if the Encoding cannot store the new
// value, a [*DecodeError] if the stored data cannot be decoded, and the usual
// write errors. After an error, the call has not swapped the value, unless
// [zk.MaybeApplied] reports that the outcome is unknown.
func (c *Counter) CompareAndSwap(ctx context.Context, old, new int64) (swapped bool, err error) {
	if _, err := c.begin(ctx, "compare and swap", new); err != nil {
		return false, err
	}
	err = cas.ChangeOn(ctx, c.Session, "compare and swap", c.Path, func(z zk.Znode) ([]byte, bool, error) {
		v, err := c.decode(z)
		swapped = err == nil && v == old
		return c.Encoding.encode(new), swapped, err
	})
	return swapped && err == nil, err
}

// Add adds delta, which may be negative, to the counter, and returns the values
// before and after the addition. Concurrent calls on the same Counter are
// combined into one write, and take effect in the order of the calls.
//
// Add returns [ErrOverflow] if the Encoding cannot store the sum. Concurrent
// calls that were combined into the same write are not affected by this error.
// Add can also return a [*DecodeError] if the stored data cannot be decoded,
// and the usual write errors. After an error, the call has not changed the
// counter, unless [zk.MaybeApplied] reports that the outcome is unknown.
func (c *Counter) Add(ctx context.Context, delta int64) (before, after int64, err error) {
	if _, err := c.begin(ctx, "add"); err != nil {
		return 0, 0, err
	}
	err = c.adds.Change(ctx, c.Session, "add", c.Path, func(z zk.Znode) ([]byte, bool, error) {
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

// Watch yields the counter's value, and yields it again whenever it has
// changed. It yields only the newest value, so you may miss intermediate ones.
// While the znode does not exist, the value is Initial.
//
// If the stored data cannot be decoded, Watch yields a [*DecodeError] and
// continues. The iteration ends in the same cases as that of [Value.Watch].
func (c *Counter) Watch(ctx context.Context) iter.Seq2[int64, error] {
	return watchDecoded(ctx, c.Session, "watch counter", c.Path, c.decode)
}

// Block is a range of a counter's values that [Counter.Block] has reserved for
// one caller. It is safe for concurrent use.
type Block struct {
	_ noCopy

	first, size int64
	used        atomic.Int64
}

// Block reserves a range of consecutive values with a single Add, so that the
// caller can hand them out without further writes. The size argument is the
// number of values. For example, if the counter is 10 and size is 3, Block
// reserves 11, 12 and 13. Values that you do not use are lost, and leave a gap
// in the sequence.
//
// Block returns [zk.ErrBadArguments] if size is less than 1. It can also return
// the errors of [Counter.Add].
func (c *Counter) Block(ctx context.Context, size int64) (*Block, error) {
	if size < 1 {
		return nil, fault.BadArgument("block", c.Path, "a block needs at least one value")
	}
	before, _, err := c.Add(ctx, size)
	if err != nil {
		return nil, err
	}
	return &Block{first: before + 1, size: size}, nil
}

// Next returns the next value of the block, or false if the block is used up.
// It works in memory and never blocks.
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
