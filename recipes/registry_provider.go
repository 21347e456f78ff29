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
// Layout: that of its Registry. Cost: Pick takes local reads of as many znodes
// as there are instances, and decodes each only once. There is no goroutine,
// watch or message.
//
// It uses what this member of the ensemble knows now. It may pick an instance
// that has crashed until the session of that one has expired, unless you report
// the error with NoteError.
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

	mu     sync.Mutex // guards the fields below
	closed bool
	known  map[string]decoded[T]       // by path
	errs   map[incarnation][]time.Time // the newest, at most Threshold
}

// decoded is an instance as of one write.
type decoded[T any] struct {
	at  zk.Zxid
	in  Instance[T]
	err error
}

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
	list, err := readChildren(ctx, s, dir)
	if err != nil {
		return in, err
	}
	fit, err := p.eligible(list)
	if err != nil {
		return in, err
	}
	if len(fit) == 0 {
		return in, ErrNoInstance
	}
	i := p.pick(fit) // not under the lock: it may call NoteError
	if i < 0 || i >= len(fit) {
		return in, badArgument("pick", dir, "the strategy picked an instance that does not exist")
	}
	return fit[i].own(), nil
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

// eligible returns the instances that Pick may return.
func (p *Provider[T]) eligible(list []zk.Znode) (fit []Instance[T], err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, opError("pick", p.registry.Base, zk.ErrClosed)
	}
	known := make(map[string]decoded[T], len(list)) // those that are gone are forgotten
	for _, z := range list {
		d, ok := p.known[z.Path]
		if !ok || d.at != z.Stat.Mzxid {
			d.at = z.Stat.Mzxid
			d.in, d.err = p.registry.decode(z)
		}
		known[z.Path] = d
		if d.err == nil && d.in.Enabled && !p.failing(incarnationOf(d.in)) {
			fit = append(fit, d.in)
		}
	}
	p.known = known
	return fit, nil
}

// failing reports whether an instance has had too many errors lately.
func (p *Provider[T]) failing(i incarnation) bool {
	errs := p.errs[i]
	return len(errs) >= p.threshold() && time.Since(errs[0]) < p.window()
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
	errs := append(p.errs[i], time.Now())
	p.errs[i] = errs[max(0, len(errs)-p.threshold()):]
}

// Close frees what the provider remembers. After that Pick fails with
// zk.ErrClosed. It is idempotent.
func (p *Provider[T]) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed, p.known, p.errs = true, nil, nil
}

// Strategy chooses one of several instances, and returns its index. There is at
// least one. Pick returns zk.ErrBadArguments if the index is out of range. The
// instances are in the order of their znodes, without those that Pick cannot
// return. They may be others each time, so do not keep an index. Each Pick
// calls the strategy on its caller's goroutine, so it must be safe for
// concurrent use. Whatever it remembers is only in this process, so use it for
// one Provider only.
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
// state is that ID, and inner's. It looks through the instances, which takes
// time in proportion to their number. It calls inner under its own lock, so it
// is safe for concurrent use even if inner is not, and inner must not call it.
func Sticky[T any](inner Strategy[T]) Strategy[T] {
	var mu sync.Mutex // guards what follows
	var last string
	taken := false
	return func(instances []Instance[T]) int {
		mu.Lock()
		defer mu.Unlock()
		if taken {
			if i := slices.IndexFunc(instances, func(in Instance[T]) bool { return in.ID == last }); i >= 0 {
				return i
			}
		}
		i := inner(instances)
		if i >= 0 && i < len(instances) {
			taken, last = true, instances[i].ID
		}
		return i
	}
}
