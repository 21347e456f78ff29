// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/logging"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/subtree"
)

// ErrNoInstance means that a [Provider] has no instance to pick. It is returned
// if this member knows of no enabled instance of the service. [Provider.Pick]
// also returns it if every instance has had too many recent errors.
var ErrNoInstance = errors.New("recipes: no instance")

// Provider is a client-side load balancer. It picks an instance of a service
// for each call, and skips instances that keep failing. Create one Provider for
// each service with [Registry.Provider], and make calls through [Provider.Do]:
//
//	search := services.Provider("search", nil) // round robin
//	defer search.Close()
//	err := search.Do(ctx, func(ctx context.Context, in recipes.Instance[struct{}]) error {
//		return call(ctx, in.HostPort())
//	})
//
// When a Provider starts skipping an instance, it logs a warning, but at most
// one every 10 s. It also logs one warning for each znode that it cannot
// decode.
//
// # Outdated instances
//
// A Provider picks from the instances that this member of the ensemble
// currently knows. An instance that has crashed stays registered until its
// session expires, so it may still be picked unless you report its errors, as
// Do and [Provider.NoteError] do.
//
// In two cases, a Provider waits only one second for an up-to-date list of
// instances, and then picks from its last list until it has caught up:
//
//   - The Provider uses its last list if it runs on a remote client, and
//     reading a change from the ensemble takes more than one second. That
//     happens when the connection is down or slow.
//   - It also uses its last list if its session has expired, and no new session
//     has opened within one second.
//
// # Cost
//
// While the service does not change, Pick reads nothing and takes constant
// time, even on a client. After a change, Pick reads and decodes only the
// changed znodes. If the Provider has a [Strategy], the next Pick also copies
// the whole list of instances for it, so do not use a strategy for a large
// service.
//
// A Provider sets one watch, which it removes on Close or after a minute
// without a Pick. It runs a goroutine only while it waits for a new session or,
// on a remote client, while it fetches a change from the ensemble. It reads the
// znodes of its [Registry], and creates none of its own.
//
// # Access control
//
// Suppose that a Provider has read a service's list of instances, and an ACL
// then denies it read access. The Provider logs a warning, and keeps picking
// from the list that it has. If that list has no instance to pick, Pick fails
// with an error that matches [zk.ErrNoAuth]. Pick fails in the same way once
// the Provider has to read the list again, for example after its session has
// expired, or after a minute without a Pick. When the list becomes readable
// again, instances that are still unreadable stay in it, as in a [Cache].
type Provider[T any] struct {
	_ noCopy

	// Threshold and Window control when Pick skips an instance. Pick skips an
	// instance while it has had at least Threshold errors within the last
	// Window. If you report results with Do or NoteResult, and Threshold is
	// above 1, an instance that also has successful calls may be allowed more
	// errors. See Provider.NoteResult for the rules.
	//
	// Zero values mean 2 errors and 30 s, as in Curator. Set both fields before
	// the first call.
	Threshold int
	Window    time.Duration

	registry *Registry[T]
	service  string
	pick     Strategy[T] // nil means round robin
	mirror   subtree.Mirror
	next     nextSession
	ejection logging.Limit

	mu     sync.Mutex // guards the fields below
	closed bool

	// tree is the newest version that mirror has published. It is decoded on
	// the goroutine that calls Pick, because a Codec may panic.
	tree *subtree.Tree

	refused error        // the ACL error that currently keeps tree from being updated
	log     *slog.Logger // the logger of the session that read tree
	pool    instancePool
	bad     []error // decoding errors that unlockAndWarn has yet to log
	picks   uint64  // the round-robin counter, used if there is no strategy
	spare   []*pickList[T]
}

// pickList is a copy of the pool's eligible instances, for a strategy to choose
// from. Each call to Pick borrows a list for itself, so that a strategy that
// sorts its list does not disturb concurrent calls.
type pickList[T any] struct {
	version   uint64
	instances []Instance[T]
}

// maxSpareLists is the maximum number of pickLists that a Provider keeps for
// reuse by concurrent calls.
const maxSpareLists = 16

// Provider returns a load balancer for the given service. The pick argument is
// the [Strategy] that chooses an instance for each call.
//
// If pick is nil, the Provider uses the instances in turn. For a large service,
// nil is cheaper than [RoundRobin], because a Provider with a Strategy copies
// the whole list of instances after each change. With nil, the cost does not
// grow with the size of the service.
func (r *Registry[T]) Provider(service string, pick Strategy[T]) *Provider[T] {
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

// Pick returns an instance to use for one call. The instance is enabled, and is
// not being skipped because of its errors. If there is no such instance, Pick
// fails with [ErrNoInstance] rather than waiting for one.
//
// Pick needs a session with the ensemble to read the list of instances, so the
// first call may block until a session is open. If that session ends, later
// calls wait at most one second for a new one, and then pick from the last list
// that was read.
//
// Pick can also return the usual read errors, [zk.ErrClosed] after Close, and
// [zk.ErrBadArguments] if the strategy returns an index that is out of range.
func (p *Provider[T]) Pick(ctx context.Context) (in Instance[T], err error) {
	if err := p.catchUp(ctx); err != nil {
		return in, err
	}
	if p.pick == nil {
		in, err = p.pickRoundRobin()
	} else {
		in, err = p.pickByStrategy()
	}
	return p.registry.own(in), err
}

func (p *Provider[T]) pickRoundRobin() (Instance[T], error) {
	p.mu.Lock()
	defer p.unlockAndWarn()
	fit, err := p.fit()
	if err != nil {
		return Instance[T]{}, err
	}
	p.picks++
	return fit[(p.picks-1)%uint64(len(fit))].in.(Instance[T]), nil
}

func (p *Provider[T]) pickByStrategy() (Instance[T], error) {
	c, err := p.borrow()
	if err != nil {
		return Instance[T]{}, err
	}
	defer p.giveBack(c)
	return p.choose(p.pick, c.instances)
}

// choose returns the instance that the strategy pick selects. The caller must
// not hold mu, because a strategy may call NoteError.
func (p *Provider[T]) choose(pick Strategy[T], instances []Instance[T]) (Instance[T], error) {
	i := pick(instances)
	// A strategy that filters the list with slices.DeleteFunc leaves zero
	// values at its end. Checking Enabled rejects an index that points to one
	// of them.
	if i < 0 || i >= len(instances) || !instances[i].Enabled {
		return Instance[T]{}, fault.BadArgument("pick", zkpath.Join(p.registry.Base, p.service),
			"the strategy picked an instance that does not exist")
	}
	return instances[i], nil
}

// Do picks an instance, calls fn with it, and reports fn's result to
// [Provider.NoteResult]. An error that only means that ctx is done is not
// counted against the instance. If fn fails, Do does not retry on another
// instance, because the failed call may still have had an effect.
//
// If all instances keep failing, Do still calls one of them. To fail fast
// instead, use [Provider.Pick] with NoteResult.
//
// Do returns fn's error, or one of the errors of [Provider.Picks].
func (p *Provider[T]) Do(ctx context.Context, fn func(ctx context.Context, in Instance[T]) error) error {
	if fn == nil {
		return fault.BadArgument("pick", p.registry.Base, "nil function")
	}
	for in, err := range p.Picks(ctx) {
		if err != nil {
			return err
		}
		if err = fn(ctx, in); !Ended(ctx, err) {
			p.NoteResult(in, err)
		}
		return err
	}
	return ErrNoInstance
}

// catchUp brings the Provider's copy of the service's znodes up to date. If the
// session ends during the read, catchUp retries on the next session. While no
// new session is available, it leaves the copy as it is and returns nil, so
// that the caller picks from the instances that were last read.
func (p *Provider[T]) catchUp(ctx context.Context) error {
	if p.next.pending(ctx, p.registry.Session) {
		return fault.CheckContext(ctx, "pick", p.registry.Base)
	}
	return call.OnSession(ctx, p.registry.Session, "pick", p.registry.Base, func(s *zk.Session) error {
		dir, err := p.registry.serviceDir(p.service)
		switch {
		case err != nil:
			return err
		case p.Threshold < 0 || p.Window < 0:
			return fault.BadArgument("pick", dir, "Threshold or Window is negative")
		case p.mirror.Current(s):
			return nil
		}
		publish := func(tree *subtree.Tree, refused error) {
			if lockedOut := p.setTree(tree, refused, s.Logger()); lockedOut {
				s.Logger().Warn(call.RefusedToFollow, "path", dir, "err", refused)
			}
		}
		src := subtree.Source{Session: s, Dir: dir, Publish: publish, AwaitNextView: call.AwaitNextView}
		err = p.mirror.CatchUp(ctx, src)
		if err == nil {
			p.next.used(s)
		} else if fault.SessionOver(err) && p.next.pending(ctx, p.registry.Session) {
			return nil
		}
		return fault.PreferContextError(ctx, err)
	})
}

// setTree stores a new version of the service's znodes. If an ACL denies
// reading them, the caller passes that error as the second argument. setTree
// returns true only for the first of a series of such denials, so that the
// caller logs the denial only once.
func (p *Provider[T]) setTree(tree *subtree.Tree, refused error, log *slog.Logger) (lockedOut bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		lockedOut = refused != nil && p.refused == nil
		p.tree, p.refused, p.log = tree, refused, log
	}
	return lockedOut
}

// fit returns the instances that Pick may return, or an error if there are
// none. The caller must hold mu, and release it with unlockAndWarn.
func (p *Provider[T]) fit() ([]*listedInstance, error) {
	if p.closed {
		return nil, fault.OpError("pick", p.registry.Base, zk.ErrClosed)
	}
	if p.pool.tree != p.tree {
		p.bad = p.pool.advance(p.registry.decodeListed, zkpath.Join(p.registry.Base, p.service), p.tree)
	}
	p.pool.expireErrors(p.window())
	if len(p.pool.fit) == 0 {
		if p.refused != nil {
			return nil, fmt.Errorf("%w: %w", ErrNoInstance, p.refused)
		}
		return nil, ErrNoInstance
	}
	return p.pool.fit, nil
}

// unlockAndWarn releases mu, and then logs the znodes that the fit method could
// not decode. It unlocks first so that a slow logger does not delay other
// picks.
func (p *Provider[T]) unlockAndWarn() {
	bad, log := p.bad, p.log
	p.bad = nil
	p.mu.Unlock()
	for _, err := range bad {
		log.Warn(skipsUndecodable, "err", err)
	}
}

// borrow returns a copy of the instances that Pick may return, reusing a spare
// list if there is one. The caller hands the list back with giveBack.
func (p *Provider[T]) borrow() (*pickList[T], error) {
	p.mu.Lock()
	defer p.unlockAndWarn()
	fit, err := p.fit()
	if err != nil {
		return nil, err
	}
	c := &pickList[T]{}
	if last := len(p.spare) - 1; last >= 0 {
		c = p.spare[last]
		p.spare = slices.Delete(p.spare, last, last+1)
	}
	// Refill the list if the pool has changed, or if a strategy has filtered
	// the list with package slices, which leaves zero values at its end.
	if c.version != p.pool.version || !c.instances[len(c.instances)-1].Enabled {
		clear(c.instances)
		c.version, c.instances = p.pool.version, appendInstances(c.instances[:0], fit)
	}
	return c, nil
}

func (p *Provider[T]) giveBack(c *pickList[T]) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed && len(p.spare) < maxSpareLists {
		p.spare = append(p.spare, c)
	}
}

// NoteError reports that a call to an instance has failed. It does no I/O, and
// affects only this Provider. The Provider counts errors separately for each
// registration, which it identifies by the fields Instance.ID and
// Instance.Registered. An instance that restarts and registers again therefore
// begins with no errors.
//
// NoteError counts errors regardless of how many calls succeed. If you make
// many calls, even a small share of errors can therefore reach Threshold on
// every instance, so that Pick skips them all. If you also know which calls
// succeed, use [Provider.NoteResult] instead.
func (p *Provider[T]) NoteError(in Instance[T]) {
	p.noteError(in, true)
}

// NoteResult reports the result of a call to an instance, where a nil err means
// success. An error counts towards Threshold, as it does with
// [Provider.NoteError]. If the instance has never had a successful call,
// reaching Threshold is enough for Pick to skip it. Otherwise, one of the
// following conditions must hold as well:
//
//   - The last 5 calls to the instance have failed.
//   - Of the last 64 calls to the instance, 14 have failed.
//   - Of the last 64 calls to the instance, 4 have failed, while most instances
//     are healthy. That means that no other instance has had errors within
//     Window, or that at most a fifth of all instances have.
//   - The last 2 calls have failed, and no call to the instance has succeeded
//     for 2 s.
//   - The Provider's Threshold is 1.
//
// If a call succeeds while Pick is skipping all instances, all of them become
// eligible again.
func (p *Provider[T]) NoteResult(in Instance[T], err error) {
	p.mu.Lock()
	failing := p.pool.noteResult(incarnationOf(in), err)
	p.mu.Unlock()
	if err != nil {
		p.noteError(in, failing || p.Threshold == 1, "err", err)
	}
}

// noteError records an error of an instance. If that makes Pick start skipping
// the instance, noteError logs a rate-limited warning, and adds why to the
// warning's attributes.
func (p *Provider[T]) noteError(in Instance[T], failing bool, why ...any) {
	p.mu.Lock()
	p.pool.expireErrors(p.window())
	ejected := !p.closed && p.pool.noteError(incarnationOf(in), p.threshold(), failing)
	log := p.log
	p.mu.Unlock()
	if !ejected || log == nil {
		return
	}
	if quiet, ok := p.ejection.Allow(); ok {
		log.With("service", p.service, "instance", in.ID, "addr", in.HostPort(), "more", quiet).
			Warn("instance keeps failing: skipping it for a while", why...)
	}
}

// Close removes the provider's watch, and frees its lists of instances and
// errors. After Close, Pick fails with [zk.ErrClosed]. Close may be called more
// than once.
func (p *Provider[T]) Close() {
	defer p.next.close()
	defer p.mirror.Close() // runs after the unlock, because it waits for a read that locks mu
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed, p.tree, p.pool, p.spare = true, nil, instancePool{}, nil
}

// Strategy is a load-balancing policy for a [Provider]. It gets the instances
// that Pick may return, sorted by the names of their znodes, and returns the
// index of the instance to use. The slice is never empty. If the index is out
// of range, Pick fails with [zk.ErrBadArguments].
//
// A Strategy must follow these rules:
//
//   - A Strategy must be safe for concurrent use, because each Pick calls it on
//     the caller's goroutine.
//   - It must not rely on an index from an earlier call, because the same index
//     may now refer to a different instance.
//   - It must not keep the slice of instances or overwrite its elements,
//     because later calls reuse the slice. If it sorts the slice, later calls
//     may get it in that order.
//
// Any state that a Strategy keeps is local to this process. Use each Strategy
// with only one Provider.
type Strategy[T any] func(instances []Instance[T]) int

// RoundRobin returns a strategy that picks the instances in turn. While the set
// of instances does not change, each is picked equally often, give or take one
// pick. When an instance is added or removed, the rotation continues from a
// different instance.
//
// RoundRobin counts its picks locally and does not coordinate with other
// processes, so all processes begin with the same instance. The returned
// strategy takes constant time and no lock, and is safe for concurrent use.
func RoundRobin[T any]() Strategy[T] {
	var picks atomic.Uint64
	return func(instances []Instance[T]) int {
		return int((picks.Add(1) - 1) % uint64(len(instances)))
	}
}

// Random returns a strategy that picks each instance with equal probability, so
// it may pick the same instance several times in a row. Because it has no
// state, many processes spread their calls without coordination. It takes
// constant time and no lock, and is safe for concurrent use.
func Random[T any]() Strategy[T] {
	return func(instances []Instance[T]) int { return rand.IntN(len(instances)) }
}

// Sticky returns a strategy that keeps picking the same instance, identified by
// its ID, for as long as that instance can be picked. If the instance has had
// too many errors (see [Provider.NoteError]) or is no longer enabled, Sticky
// calls the strategy passed as inner to choose another instance, and then keeps
// picking that one.
//
// Sticky remembers the ID of the instance that it picked last, and searches for
// that ID only after the list of instances has changed. Any other state belongs
// to the strategy passed as inner.
//
// Sticky holds its own mutex while it calls inner, so it is safe for concurrent
// use even if inner is not. For the same reason, inner must not call back into
// the sticky strategy.
func Sticky[T any](inner Strategy[T]) Strategy[T] {
	var mu sync.Mutex // guards last and at
	var last string
	at := -1 // the index of the instance picked last; negative before the first pick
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
