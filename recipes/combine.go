// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/zk/zk"
)

// combiner lets one write carry all changes of a znode that wait in one place: each is made of what the one before has left, on its
// caller's own goroutine. The zero value is ready for use.
type combiner struct {
	mu      sync.Mutex // guards the fields below
	carried bool       // a goroutine carries changes
	waiting []*rider
	aboard  int                // riders of the write under way that still wait for it
	cancel  context.CancelFunc // of that write: called when nobody waits
}

// rider is one change.
type rider struct {
	ask    chan zk.Znode // what it is to be made of
	answer chan ridden   // what it makes of that
	end    chan error    // how it ended
	left   <-chan struct{}
	late   func() error // the error once that is closed
	err    error        // the function's, of the last time it was asked
	gone   bool         // its caller has left it; guarded by the combiner's mutex
}

type ridden struct {
	data  []byte
	write bool
	err   error
}

var (
	errPanicked = errors.New("recipes: the function has panicked")
	errRefused  = errors.New("recipes: no change is to be made") // each rider knows why
)

// change replaces the data of a znode by what fn makes of it, as the function of that name does. op is for its error.
func (c *combiner) change(ctx context.Context, src zk.SessionSource, op, path string, fn func(z zk.Znode) (data []byte, write bool, err error)) error {
	late := func() error { return &zk.Error{Op: op, Path: path, Code: zk.ErrUnavailable, Err: ended(ctx)} }
	r := &rider{ask: make(chan zk.Znode), answer: make(chan ridden, 1), end: make(chan error, 1), left: ctx.Done(), late: late}
	c.mu.Lock()
	c.waiting = append(c.waiting, r)
	if !c.carried {
		c.carried = true
		go c.carry(src, path)
	}
	c.mu.Unlock()
	for {
		select {
		case z := <-r.ask:
			r.make(z, fn)
		case err := <-r.end:
			return err
		case <-ctx.Done():
			return c.leave(ctx, op, path, r)
		}
	}
}

// make answers, whatever becomes of fn.
func (r *rider) make(z zk.Znode, fn func(z zk.Znode) (data []byte, write bool, err error)) {
	made := ridden{err: errPanicked}
	defer func() { r.answer <- made }()
	data, write, err := fn(z)
	made = ridden{data, write, err}
}

// leave is for a caller who has had enough.
func (c *combiner) leave(ctx context.Context, op, path string, r *rider) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case err := <-r.end:
		return err
	default:
	}
	err := &zk.Error{Op: op, Path: path, Code: zk.ErrUnavailable, Err: ended(ctx)}
	if i := slices.Index(c.waiting, r); i >= 0 {
		c.waiting = slices.Delete(c.waiting, i, i+1)
	} else {
		err.MaybeApplied, r.gone = true, true
		c.aboard--
	}
	if len(c.waiting) == 0 && c.aboard == 0 && c.cancel != nil {
		c.cancel()
	}
	return err
}

// carry makes the changes that wait until there are none. It runs under no caller's context, because it works for all.
func (c *combiner) carry(src zk.SessionSource, path string) {
	for {
		ctx, cancel := context.WithCancel(context.Background())
		c.mu.Lock()
		c.cancel, c.aboard = cancel, 0
		c.carried = len(c.waiting) > 0
		going := c.carried
		c.mu.Unlock()
		if going {
			c.together(ctx, src, path)
		}
		cancel()
		if !going {
			return
		}
	}
}

// together makes one write of the changes that wait by the time of its turn. If it is refused one of them may be the reason: then each goes alone.
func (c *combiner) together(ctx context.Context, src zk.SessionSource, path string) {
	var riders []*rider
	early := 0 // so many of them had called before what they were asked of was read
	enter := func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		riders, c.aboard, c.waiting = append(riders, c.waiting...), c.aboard+len(c.waiting), nil
	}
	s, err := changeOn(ctx, src, "change", path, func(z zk.Znode) ([]byte, bool, error) {
		early = len(riders)
		enter()
		return askAll(riders, z)
	})
	if len(riders) == 0 && ctx.Err() == nil {
		enter() // it has failed before anybody was asked
	}
	if errors.Is(err, errRefused) { // no write has shown that it was current when the others called
		c.mu.Lock()
		c.waiting = append(slices.DeleteFunc(riders[early:], func(r *rider) bool { return r.gone }), c.waiting...)
		c.mu.Unlock()
		riders = riders[:early]
	}
	alone := s != nil && len(riders) > 1 && !made(err) && !over(err) && !zk.MaybeApplied(err) && !errors.Is(err, zk.ErrUnavailable)
	for _, r := range riders {
		end := err
		if alone {
			_, end = change(ctx, s, path, func(z zk.Znode) ([]byte, bool, error) { return askAll([]*rider{r}, z) })
		}
		if made(end) { // else what the function said may be of a value that never was
			end = r.err
		}
		c.mu.Lock()
		if r.end <- end; !r.gone {
			c.aboard--
		}
		c.mu.Unlock()
	}
}

// made tells whether what the riders were asked last was current, and is written where it was to be.
func made(err error) bool { return err == nil || errors.Is(err, errRefused) }

// askAll has each rider make its change of what the one before has left. The error is errRefused where that leaves nothing to write.
func askAll(riders []*rider, z zk.Znode) (data []byte, write bool, err error) {
	for _, r := range riders {
		if r.err == errPanicked {
			continue
		}
		select {
		case r.ask <- z:
		case <-r.left:
			r.err = r.late() // its caller may not have noticed yet
			continue
		}
		made := <-r.answer
		if r.err = made.err; made.err != nil || !made.write {
			continue
		}
		data, write = made.data, true
		z.Data, z.Stat.DataLength = string(data), len(data)
		z.Stat.Version++
		z.Stat.Czxid = max(z.Stat.Czxid, 1)
	}
	if !write {
		err = errRefused
	}
	return data, write, err
}
