// SPDX-License-Identifier: Apache-2.0

package cas

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
)

// Combiner merges concurrent updates of one znode into a single write. Each
// caller supplies a function that computes the new value. The functions run one
// after another, each on its own caller's goroutine, and each receives the
// result of the previous function. The zero value is ready for use.
type Combiner struct {
	store replacer // may be nil

	mu       sync.Mutex // guards the fields below
	running  bool       // a goroutine is in runBatches
	waiting  []*combinedCall
	inflight int                // the number of callers still waiting for the current write
	cancel   context.CancelFunc // cancels the current write; called when no caller is waiting any more
	stored   chan struct{}      // closed when the latest call of store has returned, or nil
}

// LazyCombiner holds a Combiner that is allocated on first use. Unlike a
// Combiner, it can be a field of a struct without making that struct
// incomparable.
type LazyCombiner struct{ p atomic.Pointer[Combiner] }

// Get returns the Combiner, and creates it on first use.
func (l *LazyCombiner) Get() *Combiner { return l.With(nil) }

// With returns the Combiner, like Get. If the Combiner does not exist yet, With
// creates one that writes the znode by calling store.
func (l *LazyCombiner) With(store replacer) *Combiner {
	if l.p.Load() == nil {
		l.p.CompareAndSwap(nil, &Combiner{store: store})
	}
	return l.p.Load()
}

// combinedCall is one caller's update in a batch.
type combinedCall struct {
	input       chan zk.Znode     // the value to apply the function to
	output      chan changeResult // the function's result
	done        chan error        // the outcome of the call
	canceled    <-chan struct{}
	cancelError func() error // returns the error to report after canceled is closed
	err         error        // the error from the most recent run of the function
	abandoned   bool         // the caller has stopped waiting; guarded by Combiner.mu
}

type changeResult struct {
	data  []byte
	write bool
	err   error
}

var (
	errPanicked = errors.New("recipes: the function panicked")
	errNoChange = errors.New("recipes: no change needed") // no call of the batch has changed the value
)

// Change updates the znode at path like the package-level function Change, but
// shares one write with concurrent calls. op is the operation's name in errors.
func (c *Combiner) Change(
	ctx context.Context,
	src zk.SessionSource,
	op, path string,
	fn func(z zk.Znode) (data []byte, write bool, err error),
) error {
	late := func() error { return &zk.Error{Op: op, Path: path, Code: zk.ErrUnavailable, Err: wait.Cause(ctx)} }
	r := &combinedCall{
		input:       make(chan zk.Znode),
		output:      make(chan changeResult, 1),
		done:        make(chan error, 1),
		canceled:    ctx.Done(),
		cancelError: late,
	}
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

// apply runs fn, and sends the result to the goroutine that is building the
// batch. If fn panics, apply sends errPanicked, so that the batch can continue.
func (r *combinedCall) apply(z zk.Znode, fn func(z zk.Znode) (data []byte, write bool, err error)) {
	result := changeResult{err: errPanicked}
	defer func() { r.output <- result }()
	data, write, err := fn(z)
	result = changeResult{data, write, err}
}

// abandonCall withdraws a call whose context is done, and returns the error for
// its caller. If the call is already part of a batch, the write may still be
// applied, so the error reports an unknown outcome.
//
// The last caller to leave cancels the write, and waits until the session has
// noticed that. Only then does a linearizable read wait for the write's outcome.
func (c *Combiner) abandonCall(ctx context.Context, op, path string, r *combinedCall) error {
	c.mu.Lock()
	select {
	case err := <-r.done:
		c.mu.Unlock()
		return err
	default:
	}
	err := &zk.Error{Op: op, Path: path, Code: zk.ErrUnavailable, Err: wait.Cause(ctx)}
	if i := slices.Index(c.waiting, r); i >= 0 {
		c.waiting = slices.Delete(c.waiting, i, i+1)
	} else {
		err.MaybeApplied, r.abandoned = true, true
		c.inflight--
	}
	var stored chan struct{}
	if len(c.waiting) == 0 && c.inflight == 0 && c.cancel != nil {
		c.cancel()
		stored = c.stored
	}
	c.mu.Unlock()
	if stored != nil {
		<-stored
	}
	return err
}

// replace is the replacer for all of the Combiner's writes.
func (c *Combiner) replace(
	ctx context.Context, s *zk.Session, z zk.Znode, data []byte, extra ...zk.Op,
) (zk.Stat, error) {
	stored := make(chan struct{})
	defer close(stored)
	c.mu.Lock()
	c.stored = stored
	c.mu.Unlock()
	if c.store != nil {
		return c.store(ctx, s, z, data, extra...)
	}
	return Replace(ctx, s, z, data, extra...)
}

// runBatches writes one batch after another until no calls are waiting. It
// works for all callers at once, so it does not use any one caller's context.
func (c *Combiner) runBatches(src zk.SessionSource, path string) {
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

// writeBatch applies all waiting calls in one write. If the ensemble rejects
// the write, just one of the calls may be responsible, so writeBatch then
// retries each call in a separate write.
func (c *Combiner) writeBatch(ctx context.Context, src zk.SessionSource, path string) {
	var calls []*combinedCall
	early := 0 // the number of calls that began before the znode was read
	enter := func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		calls, c.inflight, c.waiting = append(calls, c.waiting...), c.inflight+len(c.waiting), nil
	}
	var s *zk.Session
	err := call.OnSession(ctx, src, "change", path, func(on *zk.Session) error {
		s = on
		_, err := changeWith(ctx, s, path, c.replace, func(z zk.Znode) ([]byte, bool, error) {
			early = len(calls)
			enter()
			return applyCalls(calls, z)
		})
		return err
	})
	if len(calls) == 0 && ctx.Err() == nil {
		enter() // the change failed before any function ran
	}
	// If no call changed the value, nothing was written, so no compare-and-set
	// has confirmed that the value was still current. The value may be stale
	// for a call that began after the value was read. Move such calls to the
	// next batch.
	if errors.Is(err, errNoChange) {
		c.mu.Lock()
		retry := slices.DeleteFunc(calls[early:], func(r *combinedCall) bool { return r.abandoned })
		c.waiting = append(retry, c.waiting...)
		c.mu.Unlock()
		calls = calls[:early]
	}
	alone := s != nil && len(calls) > 1 && !isSettled(err) && !fault.SessionOver(err) && !zk.MaybeApplied(err) &&
		!errors.Is(err, zk.ErrUnavailable)
	for _, r := range calls {
		end := err
		if alone {
			_, end = changeWith(ctx, s, path, c.replace, func(z zk.Znode) ([]byte, bool, error) {
				return applyCalls([]*combinedCall{r}, z)
			})
		}
		// Return the error from the caller's function only if the batch
		// succeeded. Otherwise the function may have based its error on a value
		// that was never stored.
		if isSettled(end) {
			end = r.err
		}
		c.mu.Lock()
		r.done <- end
		if !r.abandoned {
			c.inflight--
		}
		c.mu.Unlock()
	}
}

// isSettled reports whether err means that a batch succeeded: the callers'
// functions saw a current value, and any changes that they made were written.
func isSettled(err error) bool { return err == nil || errors.Is(err, errNoChange) }

// applyCalls runs the function of each call in order, starting with z and
// passing each function the result of the previous one. It returns the final
// data, or errNoChange if no function asked for a write.
func applyCalls(calls []*combinedCall, z zk.Znode) (data []byte, write bool, err error) {
	for _, r := range calls {
		if r.err == errPanicked {
			continue
		}
		select {
		case r.input <- z:
		case <-r.canceled:
			r.err = r.cancelError() // the caller may read r.done before it notices that its context is done
			continue
		}
		result := <-r.output
		r.err = result.err
		if result.err != nil || !result.write {
			continue
		}
		data, write = result.data, true
		z.Data, z.Stat.DataLength = string(data), len(data)
		// The next function must see a znode that exists and has been written to.
		z.Stat.Version++
		z.Stat.Czxid = max(z.Stat.Czxid, 1)
	}
	if !write {
		err = errNoChange
	}
	return data, write, err
}
