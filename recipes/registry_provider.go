// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
)

// ErrNoInstance means that a service has no instance that could be picked: none
// is registered, enabled, and without too many recent errors, as far as this
// member knows.
var ErrNoInstance = errors.New("recipes: no instance")

// Provider is a client-side load balancer. It picks an instance of a service
// for each call, and skips those that keep failing.
//
// Layout: that of its Registry. Cost: while nothing changes, Pick reads nothing
// and takes constant time, also on a client. After a change it reads and decodes
// only that, and copies the list for its Strategy. There is one watch, which ends
// with Close or after a minute without a Pick, and no goroutine.
//
// It uses what this member of the ensemble knows now, but does not follow a
// change that affects only an access control list. A client without a connection
// picks from what it knew last. It may pick an instance that has crashed until
// the session of that one has expired, unless you report the error with
// NoteError.
type Provider[T any] struct {
	_ noCopy

	// Pick skips an instance that has had Threshold errors within Window, until
	// fewer of them are that recent. 0 means 2 errors and 30 s, as in Curator. Set
	// them before the first call.
	Threshold int
	Window    time.Duration

	registry *Registry[T]
	service  string
	pick     Strategy[T]
	mirror   mirror

	mu      sync.Mutex // guards the fields below
	closed  bool
	known   instanceList[T]
	errs    map[incarnation][]time.Time // the newest, at most Threshold
	version uint64                      // counts the changes of what Pick may return
	pardon  time.Time                   // when errors next stop counting; zero if none is skipped
	spare   []*pickList[T]
}

// pickList is what Pick may return, as of one version. Each call borrows one, so
// that a strategy which sorts it disturbs no other.
type pickList[T any] struct {
	version   uint64
	instances []Instance[T]
}

// maxSpareLists bounds the lists that a Provider keeps for concurrent calls.
const maxSpareLists = 16

// incarnation names an instance since it was registered: one that was restarted
// has no errors yet.
type incarnation struct {
	id         string
	registered int64
}

func incarnationOf[T any](in Instance[T]) incarnation {
	return incarnation{in.ID, in.Registered.UnixMilli()}
}

// Provider returns a provider for a service. pick chooses among the instances,
// and nil means RoundRobin.
func (r *Registry[T]) Provider(service string, pick Strategy[T]) *Provider[T] {
	if pick == nil {
		pick = RoundRobin[T]()
	}
	return &Provider[T]{registry: r, service: service, pick: pick}
}

func (p *Provider[T]) threshold() int {
	if p.Threshold <= 0 {
		return 2
	}
	return p.Threshold
}

func (p *Provider[T]) window() time.Duration {
	if p.Window <= 0 {
		return 30 * time.Second
	}
	return p.Window
}

// Pick returns an instance for one use: one that is enabled, and does not keep
// failing. It does not wait. If there is none now, the error is ErrNoInstance.
// Other errors: those of every read, zk.ErrClosed after Close, and
// zk.ErrBadArguments if the strategy's answer is out of range.
func (p *Provider[T]) Pick(ctx context.Context) (in Instance[T], err error) {
	s, err := session(ctx, p.registry.Session, "pick", p.registry.Base)
	if err != nil {
		return in, err
	}
	dir, err := p.registry.serviceDir(p.service)
	if err == nil && (p.Threshold < 0 || p.Window < 0) {
		err = badArgument("pick", dir, "Threshold or Window is negative")
	}
	if err != nil {
		return in, err
	}
	if !p.mirror.closed.Load() {
		if err := p.mirror.catchUp(ctx, s, dir, func(tree *treap) { p.advance(dir, tree) }); err != nil {
			return in, err
		}
	}
	fit, err := p.borrow()
	if err != nil {
		return in, err
	}
	defer p.giveBack(fit)
	if len(fit.instances) == 0 {
		return in, ErrNoInstance
	}
	i := p.pick(fit.instances) // not under the lock: it may call NoteError
	if i < 0 || i >= len(fit.instances) {
		return in, badArgument("pick", dir, "the strategy picked an instance that does not exist")
	}
	return fit.instances[i].own(), nil
}

// Do picks an instance, calls fn with it, and notes fn's error, so you need not
// call NoteError. It does not blame the instance for an error that only says
// that ctx is done. It does not try another instance, because fn may have done
// its work. Errors: those of Pick, and fn's.
func (p *Provider[T]) Do(ctx context.Context, fn func(ctx context.Context, in Instance[T]) error) error {
	if fn == nil {
		return badArgument("pick", p.registry.Base, "nil function")
	}
	in, err := p.Pick(ctx)
	if err != nil {
		return err
	}
	if err = fn(ctx, in); err != nil && !Ended(ctx, err) {
		p.NoteError(in)
	}
	return err
}

// advance moves to another version of the service's directory.
func (p *Provider[T]) advance(dir string, tree *treap) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return
	}
	if changed, _ := p.known.advance(p.registry, dir, tree); changed {
		p.version++
	}
}

// borrow returns the instances that Pick may return.
func (p *Provider[T]) borrow() (*pickList[T], error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, opError("pick", p.registry.Base, zk.ErrClosed)
	}
	if !p.pardon.IsZero() && !time.Now().Before(p.pardon) {
		p.version++
	}
	c := &pickList[T]{}
	if last := len(p.spare) - 1; last >= 0 {
		c = p.spare[last]
		p.spare = slices.Delete(p.spare, last, last+1)
	}
	// A strategy that filters with package slices leaves zeros at the end.
	if n := len(c.instances); c.version != p.version || n > 0 && !c.instances[n-1].Enabled {
		p.fill(c)
	}
	return c, nil
}

// fill brings c up to date. The caller holds mu.
func (p *Provider[T]) fill(c *pickList[T]) {
	clear(c.instances)
	c.version, c.instances, p.pardon = p.version, slices.Grow(c.instances[:0], len(p.known.entries)), time.Time{}
	now := time.Now()
	for _, e := range p.known.entries {
		if !e.valid || !e.in.Enabled {
			continue
		}
		if until := p.skippedUntil(incarnationOf(e.in)); !until.After(now) {
			c.instances = append(c.instances, e.in)
		} else if p.pardon.IsZero() || until.Before(p.pardon) {
			p.pardon = until
		}
	}
}

func (p *Provider[T]) giveBack(c *pickList[T]) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed && len(p.spare) < maxSpareLists {
		p.spare = append(p.spare, c)
	}
}

// skippedUntil returns when an instance no longer has too many recent errors. It
// is zero if it has too few.
func (p *Provider[T]) skippedUntil(i incarnation) time.Time {
	if errs := p.errs[i]; len(errs) >= p.threshold() {
		return errs[0].Add(p.window())
	}
	return time.Time{}
}

// NoteError reports that an instance has failed. It costs nothing, and counts
// only for this Provider. It also counts only for this registration of the
// instance (ID and Registered), so an instance that was restarted begins anew.
func (p *Provider[T]) NoteError(in Instance[T]) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return
	}
	for i, errs := range p.errs {
		if time.Since(errs[len(errs)-1]) >= p.window() {
			delete(p.errs, i)
		}
	}
	if p.errs == nil {
		p.errs = map[incarnation][]time.Time{}
	}
	i := incarnationOf(in)
	now := time.Now()
	skipped := p.skippedUntil(i).After(now)
	errs := append(p.errs[i], now)
	p.errs[i] = errs[max(0, len(errs)-p.threshold()):]
	if !skipped && p.skippedUntil(i).After(now) {
		p.version++
	}
}

// Close ends the watch, and frees the instances and errors that the provider
// remembers. After that Pick fails with zk.ErrClosed. It is idempotent.
func (p *Provider[T]) Close() {
	p.mirror.close()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed, p.known, p.errs, p.spare = true, instanceList[T]{}, nil, nil
}

// Strategy chooses one of several instances, and returns its index. There is at
// least one. Pick returns zk.ErrBadArguments if the index is out of range. The
// instances are in the order of their znodes, without those that Pick cannot
// return. They may be others each time, so do not keep an index. Later calls
// reuse the slice, so do not keep it or overwrite instances; if you sort it, it
// may stay sorted. Each Pick calls the strategy on its caller's goroutine, so it
// must be safe for concurrent use. Whatever it remembers is only in this process,
// so use it for one Provider only.
type Strategy[T any] func(instances []Instance[T]) int

// RoundRobin picks the instances in turn. As long as they do not change, each
// is picked equally often, give or take one. When one comes or goes, the turn
// continues from another. Its only state is a count in this process, so several
// processes all begin with the same instance. It takes constant time and no
// lock, and is safe for concurrent use.
func RoundRobin[T any]() Strategy[T] {
	var picks atomic.Uint64
	return func(instances []Instance[T]) int {
		return int((picks.Add(1) - 1) % uint64(len(instances)))
	}
}

// Random picks any instance, each with the same chance. It has no state, so
// many processes spread their picks without knowing of each other. It may pick
// the same one several times in a row. It takes constant time and no lock, and
// is safe for concurrent use.
func Random[T any]() Strategy[T] {
	return func(instances []Instance[T]) int { return rand.IntN(len(instances)) }
}

// Sticky picks the same instance as the last time, by its ID, as long as that
// can be picked. If it has had too many errors (Provider.NoteError), or is no
// longer enabled, inner picks another one, and Sticky stays with that. Its only
// state is that ID, and inner's. It looks through the instances only after
// they have changed. It calls inner under its own lock, so it is safe for
// concurrent use even if inner is not, and inner must not call it.
func Sticky[T any](inner Strategy[T]) Strategy[T] {
	var mu sync.Mutex // guards what follows
	var last string
	at := -1 // where last was; negative before the first pick
	return func(instances []Instance[T]) int {
		mu.Lock()
		defer mu.Unlock()
		if at >= 0 {
			if at < len(instances) && instances[at].ID == last {
				return at
			}
			if i := slices.IndexFunc(instances, func(in Instance[T]) bool { return in.ID == last }); i >= 0 {
				at = i
				return i
			}
		}
		i := inner(instances)
		if i >= 0 && i < len(instances) {
			at, last = i, instances[i].ID
		}
		return i
	}
}
