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
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/zkpath"
	"github.com/zk/zk/recipes/internal/subtree"
)

// ErrNoInstance means that a service has no instance that could be picked: none
// is registered and enabled, as far as this member knows. [Provider.Pick] also
// returns it if all have had too many recent errors.
var ErrNoInstance = errors.New("recipes: no instance")

// Provider is a client-side load balancer. It picks an instance of a service
// for each call, and skips those that keep failing. It warns of that at most every
// 10 s, and once of each znode that it cannot decode.
//
// Layout: that of its Registry. Cost: while nothing changes, Pick reads nothing
// and takes constant time, also on a client. After a change it reads and decodes
// only that. A Strategy takes the whole list, so the next Pick then also copies
// that: give a large service none. There is one watch, which ends with Close or
// after a minute without a Pick. There is no goroutine, except while a client
// reads a change, or while the next session opens.
//
// It uses what this member of the ensemble knows now, but may keep an instance
// whose own znode an ACL has closed since. A client that cannot read a
// change within a second, because it has no connection or a slow one, picks from
// what it knew last until it has. So does any Provider that has no new session a
// second after an expiry. It may pick an instance that has crashed until the
// session of that one has expired, unless you report the error with [Provider.NoteError].
//
// If an ACL locks the session out of the service later, the Provider warns, and picks from
// the last list. Pick's error matches [zk.ErrNoAuth] if that has no instance to pick,
// or must be read again, as after an expiry or a minute without a Pick.
type Provider[T any] struct {
	_ noCopy

	// Pick skips an instance that has had Threshold errors within Window, until
	// fewer of them are that recent. 0 means 2 errors and 30 s, as in Curator. Set
	// them before the first call. With a Threshold above 1, Do and NoteResult also
	// weigh an instance's successes.
	Threshold int
	Window    time.Duration

	registry *Registry[T]
	service  string
	pick     Strategy[T] // nil: round robin
	mirror   subtree.Mirror
	next     nextSession
	ejection logging.Limit

	mu      sync.Mutex // guards the fields below
	closed  bool
	tree    *subtree.Tree // the mirror's newest; callers decode it, because a Codec may panic
	refused error         // why tree is not followed now
	log     *slog.Logger  // of tree's session
	pool    instancePool[T]
	bad     []error // of znodes that pool could not decode, until unlockAndWarn
	picks   uint64  // counts the picks without a strategy
	spare   []*pickList[T]
}

// pickList is what a strategy chooses from, as of one version of the pool. Each
// call borrows one, so that a strategy which sorts it disturbs no other.
type pickList[T any] struct {
	version   uint64
	instances []Instance[T]
}

// maxSpareLists bounds the lists that a Provider keeps for concurrent calls.
const maxSpareLists = 16

// Provider returns a provider for a service. pick chooses among the instances.
// nil takes them in turn, like [RoundRobin], but needs no copy of the list after a
// change, so its cost does not grow with the service.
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

// Pick returns an instance for one use: one that is enabled, and does not keep
// failing. It does not wait for one. If there is none now, the error is
// [ErrNoInstance]. Only the first Pick waits for a session for longer than a second.
// Other errors: those of every read, [zk.ErrClosed] after Close, and
// [zk.ErrBadArguments] if the strategy's answer is out of range.
func (p *Provider[T]) Pick(ctx context.Context) (in Instance[T], err error) {
	if err := p.catchUp(ctx); err != nil {
		return in, err
	}
	if p.pick == nil {
		in, err = p.pickRoundRobin()
	} else {
		in, err = p.pickByStrategy()
	}
	return in.own(), err
}

func (p *Provider[T]) pickRoundRobin() (Instance[T], error) {
	p.mu.Lock()
	defer p.unlockAndWarn()
	fit, err := p.fit()
	if err != nil {
		return Instance[T]{}, err
	}
	p.picks++
	return fit[(p.picks-1)%uint64(len(fit))].in, nil
}

func (p *Provider[T]) pickByStrategy() (Instance[T], error) {
	c, err := p.borrow()
	if err != nil {
		return Instance[T]{}, err
	}
	defer p.giveBack(c)
	return p.choose(p.pick, c.instances)
}

// choose calls a strategy. The caller must not hold mu, because a strategy may
// call NoteError.
func (p *Provider[T]) choose(pick Strategy[T], instances []Instance[T]) (Instance[T], error) {
	i := pick(instances)
	// A strategy that filters with slices.DeleteFunc leaves zero values at the
	// end, which are not Enabled.
	if i < 0 || i >= len(instances) || !instances[i].Enabled {
		return Instance[T]{}, badArgument("pick", zkpath.Join(p.registry.Base, p.service),
			"the strategy picked an instance that does not exist")
	}
	return instances[i], nil
}

// Do picks an instance, calls fn with it, and gives fn's result to [Provider.NoteResult].
// It does not blame the instance for an error that only says that ctx is done. It does
// not try another instance, because fn may have done its work.
//
// If all instances keep failing, Do still calls one of them. To fail fast instead, use
// [Provider.Pick] with NoteResult. Errors: those of [Provider.Picks], and fn's.
func (p *Provider[T]) Do(ctx context.Context, fn func(ctx context.Context, in Instance[T]) error) error {
	if fn == nil {
		return badArgument("pick", p.registry.Base, "nil function")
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

// catchUp reads what has changed, on the next session if this one ends meanwhile.
// While there is none, the last list stays.
func (p *Provider[T]) catchUp(ctx context.Context) error {
	if p.next.pending(ctx, p.registry.Session) {
		return checkContext(ctx, "pick", p.registry.Base)
	}
	return onSession(ctx, p.registry.Session, "pick", p.registry.Base, func(s *zk.Session) error {
		dir, err := p.registry.serviceDir(p.service)
		switch {
		case err != nil:
			return err
		case p.Threshold < 0 || p.Window < 0:
			return badArgument("pick", dir, "Threshold or Window is negative")
		case p.mirror.Current(s):
			return nil
		}
		publish := func(tree *subtree.Tree, refused error) {
			if lockedOut := p.setTree(tree, refused, s.Logger()); lockedOut {
				s.Logger().Warn(refusedToFollow, "path", dir, "err", refused)
			}
		}
		src := subtree.Source{Session: s, Dir: dir, Publish: publish, AwaitNextView: awaitNextView}
		err = p.mirror.CatchUp(ctx, src)
		if err == nil {
			p.next.used(s)
		} else if sessionOver(err) && p.next.pending(ctx, p.registry.Session) {
			return nil
		}
		return preferContextError(ctx, err)
	})
}

// setTree moves to another version of the service's directory. It reports whether a
// refusal has begun.
func (p *Provider[T]) setTree(tree *subtree.Tree, refused error, log *slog.Logger) (lockedOut bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		lockedOut = refused != nil && p.refused == nil
		p.tree, p.refused, p.log = tree, refused, log
	}
	return lockedOut
}

// fit returns the instances that Pick may return, at least one. The caller holds mu,
// and releases it with unlockAndWarn.
func (p *Provider[T]) fit() ([]*listedInstance[T], error) {
	if p.closed {
		return nil, opError("pick", p.registry.Base, zk.ErrClosed)
	}
	if p.pool.tree != p.tree {
		p.bad = p.pool.advance(p.registry, zkpath.Join(p.registry.Base, p.service), p.tree)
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

// unlockAndWarn logs what fit could not decode. It unlocks first, so that a slow log
// holds up no other pick.
func (p *Provider[T]) unlockAndWarn() {
	bad, log := p.bad, p.log
	p.bad = nil
	p.mu.Unlock()
	for _, err := range bad {
		log.Warn(skipsUndecodable, "err", err)
	}
}

// borrow returns a copy of fit.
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
	// A strategy that filters with package slices leaves zeros at the end.
	if c.version != p.pool.version || !c.instances[len(c.instances)-1].Enabled {
		clear(c.instances)
		c.version, c.instances = p.pool.version, slices.Grow(c.instances[:0], len(fit))
		for _, e := range fit {
			c.instances = append(c.instances, e.in)
		}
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

// NoteError reports that an instance has failed. It costs nothing, and counts
// only for this Provider. It also counts only for this registration of the
// instance (ID and Registered), so an instance that was restarted begins anew.
//
// No success outweighs such an error, so with many calls even rare errors make Pick
// skip every instance. If you know the successes too, use [Provider.NoteResult].
func (p *Provider[T]) NoteError(in Instance[T]) {
	p.noteError(in, true)
}

// NoteResult reports how a call of an instance has ended; nil is a success. An error
// counts as for [Provider.NoteError]. But once the instance has had a success, an error
// makes Pick skip it only if
//
//   - its last 5 calls have failed,
//   - 14 of its last 64 calls have failed,
//   - 4 of those have, while it alone has had errors within Window, or at most a fifth of the instances,
//   - its last 2 calls have failed, and none has succeeded for 2 s, or
//   - Threshold is 1.
//
// A success while Pick skips all instances gives them all a new chance.
func (p *Provider[T]) NoteResult(in Instance[T], err error) {
	p.mu.Lock()
	failing := p.pool.noteResult(incarnationOf(in), err)
	p.mu.Unlock()
	if err != nil {
		p.noteError(in, failing || p.Threshold == 1, "err", err)
	}
}

// noteError counts an error. If that ejects the instance, it warns with the attributes why.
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

// Close ends the watch, and frees the instances and errors that the provider
// remembers. After that Pick fails with [zk.ErrClosed]. It is idempotent.
func (p *Provider[T]) Close() {
	defer p.next.close()
	defer p.mirror.Close() // this runs after the unlock, because it waits for a read that takes mu
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed, p.tree, p.pool, p.spare = true, nil, instancePool[T]{}, nil
}

// Strategy chooses one of several instances, and returns its index. There is at
// least one. Pick returns [zk.ErrBadArguments] if the index is out of range. The
// instances are in the order of their znodes, without those that Pick cannot
// return. They may be others each time, so do not keep an index. Later calls
// reuse the slice, so do not keep it or overwrite instances; if you sort it, it
// may stay sorted. Each Pick calls the strategy on its caller's goroutine, so it
// must be safe for concurrent use. Whatever it remembers is only in this process,
// so use it for one Provider only.
type Strategy[T any] func(instances []Instance[T]) int

// RoundRobin picks the instances in turn. As long as they do not change, each is
// picked equally often, give or take one. When one comes or goes, the rotation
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
// can be picked. If it has had too many errors ([Provider.NoteError]), or is no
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
