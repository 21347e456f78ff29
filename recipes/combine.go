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
	mu       sync.Mutex // guards the fields below
	running  bool       // a goroutine carries changes
	waiting  []*combinedCall
	inflight int                // riders of the write under way that still wait for it
	cancel   context.CancelFunc // of that write: called when nobody waits
}

// combinedCall is one change.
type combinedCall struct {
	input       chan zk.Znode     // what it is to be made of
	output      chan changeResult // what it makes of that
	done        chan error        // how it ended
	canceled    <-chan struct{}
	cancelError func() error // the error once that is closed
	err         error        // the function's, of the last time it was asked
	abandoned   bool         // its caller has left it; guarded by the combiner's mutex
}

type changeResult struct {
	data  []byte
	write bool
	err   error
}

var (
	errPanicked = errors.New("recipes: the function has panicked")
	errNoChange = errors.New("recipes: no change is to be made") // each rider knows why
)

// change replaces the data of a znode by what fn makes of it, as the function of that name does. op is for its error.
func (c *combiner) change(ctx context.Context, src zk.SessionSource, op, path string, fn func(z zk.Znode) (data []byte, write bool, err error)) error {
	late := func() error { return &zk.Error{Op: op, Path: path, Code: zk.ErrUnavailable, Err: contextError(ctx)} }
	r := &combinedCall{input: make(chan zk.Znode), output: make(chan changeResult, 1), done: make(chan error, 1), canceled: ctx.Done(), cancelError: late}
	c.mu.Lock()
	c.waiting = append(c.waiting, r)
	if !c.running {
		c.running = true
		go c.runBatches(src, path)
	}
	c.mu.Unlock()
	for {
		select {
		case z := <-r.input:
			r.apply(z, fn)
		case err := <-r.done:
			return err
		case <-ctx.Done():
			return c.abandonCall(ctx, op, path, r)
		}
	}
}

// apply answers, whatever becomes of fn.
func (r *combinedCall) apply(z zk.Znode, fn func(z zk.Znode) (data []byte, write bool, err error)) {
	result := changeResult{err: errPanicked}
	defer func() { r.output <- result }()
	data, write, err := fn(z)
	result = changeResult{data, write, err}
}

// abandonCall is for a caller who has had enough.
func (c *combiner) abandonCall(ctx context.Context, op, path string, r *combinedCall) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case err := <-r.done:
		return err
	default:
	}
	err := &zk.Error{Op: op, Path: path, Code: zk.ErrUnavailable, Err: contextError(ctx)}
	if i := slices.Index(c.waiting, r); i >= 0 {
		c.waiting = slices.Delete(c.waiting, i, i+1)
	} else {
		err.MaybeApplied, r.abandoned = true, true
		c.inflight--
	}
	if len(c.waiting) == 0 && c.inflight == 0 && c.cancel != nil {
		c.cancel()
	}
	return err
}

// runBatches makes the changes that wait until there are none. It runs under no caller's context, because it works for all.
func (c *combiner) runBatches(src zk.SessionSource, path string) {
	for {
		ctx, cancel := context.WithCancel(context.Background())
		c.mu.Lock()
		c.cancel, c.inflight = cancel, 0
		c.running = len(c.waiting) > 0
		going := c.running
		c.mu.Unlock()
		if going {
			c.writeBatch(ctx, src, path)
		}
		cancel()
		if !going {
			return
		}
	}
}

// writeBatch makes one write of the changes that wait by the time of its turn. If it is refused one of them may be the reason: then each goes alone.
func (c *combiner) writeBatch(ctx context.Context, src zk.SessionSource, path string) {
	var calls []*combinedCall
	early := 0 // so many of them had called before what they were asked of was read
	enter := func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		calls, c.inflight, c.waiting = append(calls, c.waiting...), c.inflight+len(c.waiting), nil
	}
	s, err := changeOn(ctx, src, "change", path, func(z zk.Znode) ([]byte, bool, error) {
		early = len(calls)
		enter()
		return applyCalls(calls, z)
	})
	if len(calls) == 0 && ctx.Err() == nil {
		enter() // it has failed before anybody was asked
	}
	if errors.Is(err, errNoChange) { // no write has shown that it was current when the others called
		c.mu.Lock()
		c.waiting = append(slices.DeleteFunc(calls[early:], func(r *combinedCall) bool { return r.abandoned }), c.waiting...)
		c.mu.Unlock()
		calls = calls[:early]
	}
	alone := s != nil && len(calls) > 1 && !isSettled(err) && !sessionOver(err) && !zk.MaybeApplied(err) && !errors.Is(err, zk.ErrUnavailable)
	for _, r := range calls {
		end := err
		if alone {
			_, end = change(ctx, s, path, func(z zk.Znode) ([]byte, bool, error) { return applyCalls([]*combinedCall{r}, z) })
		}
		if isSettled(end) { // else what the function said may be of a value that never was
			end = r.err
		}
		c.mu.Lock()
		if r.done <- end; !r.abandoned {
			c.inflight--
		}
		c.mu.Unlock()
	}
}

// isSettled tells whether what the riders were asked last was current, and is written where it was to be.
func isSettled(err error) bool { return err == nil || errors.Is(err, errNoChange) }

// applyCalls has each rider make its change of what the one before has left. The error is errNoChange where that leaves nothing to write.
func applyCalls(calls []*combinedCall, z zk.Znode) (data []byte, write bool, err error) {
	for _, r := range calls {
		if r.err == errPanicked {
			continue
		}
		select {
		case r.input <- z:
		case <-r.canceled:
			r.err = r.cancelError() // its caller may not have noticed yet
			continue
		}
		result := <-r.output
		if r.err = result.err; result.err != nil || !result.write {
			continue
		}
		data, write = result.data, true
		z.Data, z.Stat.DataLength = string(data), len(data)
		z.Stat.Version++
		z.Stat.Czxid = max(z.Stat.Czxid, 1)
	}
	if !write {
		err = errNoChange
	}
	return data, write, err
}
