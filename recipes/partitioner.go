// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"hash/fnv"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
)

// Partitioner shares a fixed set of items among the members of a group. One
// member works on each item. When a member joins or leaves, only those items
// move that have to.
//
// Layout, kazoo's SetPartitioner: PATH/party/HEX-ID, a Group of layout Shallow,
// and PATH/locks/ITEM, a Lock of layout Kazoo. kazoo's programs take part if
// both sides assign in the same way: kazoo's default is Deal.
//
// Cost: one write to join and one to leave, one to get an item and one to let
// go of it. A member has two local watches, one for each item that it has, and
// two for each item that it waits for. A change of the party costs each member
// one assignment, and no message.
//
// Give all members the same items; they must have the same Assign. While a new
// release with other items replaces the old one, each list is shared among
// those who have it, and the log says so. If an item is in both lists, one of
// them works on it. Only the locks decide who owns what. Members that see
// different parties, because one is behind or partitioned, wait for each
// other's items. If the work on an item is paused for longer than its lease, it
// goes on until it checks. So send the token of its Held with everything that
// it does, or use the guard.
type Partitioner struct {
	_ noCopy

	Session zk.SessionSource // a *zk.Member survives expiry; with a *zk.Session Run returns when that ends
	Path    string
	ID      string   // of this member, unique in the party
	Items   []string // each a name that a znode may have

	// Assign returns for each item the id of the member that should have it. It
	// gets both lists sorted and without duplicates. The default is Rendezvous. It
	// is called on Run's goroutine, and must give the same result on all members.
	// It may leave out items, which then have no owner.
	Assign func(members, items []string) map[string]string

	// Quiet is a debounce: the items are assigned again once no member has
	// joined or left for that long; 0 means 1 s. There is at most one
	// assignment in that time.
	Quiet time.Duration

	mu      sync.Mutex // guards the fields below
	running bool
	owned   map[string]bool
}

// NewPartitioner returns a member of the party at path. Call Run to take part.
func NewPartitioner(s zk.SessionSource, path, id string, items []string) *Partitioner {
	return &Partitioner{Session: s, Path: path, ID: id, Items: items}
}

// Rendezvous is the default of Partitioner.Assign. It gives each item to the
// member whose hash together with the item is the highest. A new member takes
// items from the others, a member that goes leaves its own to them, and no
// other item moves. Shares are equal only on average. If two hashes of 64 bits
// are the same, the member that is listed first gets the item, so all who use
// the same order agree. Listing a member or an item twice changes nothing.
// Without members the result is empty. It takes time in proportion to members
// times items, and gives the same result in every version and on every machine.
// It is a pure function, and safe for concurrent use.
func Rendezvous(members, items []string) map[string]string {
	owners := make(map[string]string, len(items))
	for _, item := range items {
		best, highest := "", uint64(0)
		for _, m := range members {
			if h := weight(m, item); best == "" || h > highest {
				best, highest = m, h
			}
		}
		if best != "" {
			owners[item] = best
		}
	}
	return owners
}

// weight is FNV-1a, mixed so that names with a common end differ in all bits.
// It must be the same on all members for ever.
func weight(member, item string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(member))
	h.Write([]byte{0}) // no name of a znode has it
	h.Write([]byte(item))
	x := h.Sum64()
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// Deal is an Assign that deals the items out to the members in turn, as kazoo's
// SetPartitioner does. Shares differ by one item at most, but most items move
// when a member comes or goes. It depends on the order of both lists, which has
// to be the same for all: a Partitioner sorts them, and lists nothing twice. A
// member that is listed twice has two shares. An item that is listed twice
// moves those that follow it, and its last place counts. Without members the
// result is empty. It takes time in proportion to the items. It is a pure
// function, and safe for concurrent use.
func Deal(members, items []string) map[string]string {
	owners := make(map[string]string, len(items))
	for i, item := range items {
		if len(members) > 0 {
			owners[item] = members[i%len(members)]
		}
	}
	return owners
}

// errMoved is why an item's context ends when another member is to have it.
var errMoved = errors.New("recipes: the item is another member's now")

// Run joins the party. It calls own for each item that is assigned to this
// member, as soon as it has the item's lock, each on a goroutine of its own.
// own's context ends when the lock is lost, when the item goes to another
// member, or when ctx ends. The lock is released when own has returned, and not
// before. If own returns nil while the item still belongs to this member, the
// member keeps the item. own is then called again only if the lock is lost. If
// an item is lost with a session, or because of an operator, Run gets it back.
// Items that stay are not disturbed when others move.
//
// Run returns ctx's error when ctx ends. It returns an error of own, unless
// that comes from the end of its context. If own panics, Run panics with the
// same value. It also returns an error of writing or reading that is not the
// end of a session. What the other functions then return is joined to it. When
// Run returns, all functions have returned. All items have been released and
// the party has been left, or that goes on in the background.
func (p *Partitioner) Run(ctx context.Context, own func(ctx context.Context, item string, h *Held) error) error {
	s, err := session(ctx, p.Session, "partition", p.Path)
	if err != nil {
		return err
	}
	items := distinct(p.Items)
	for _, item := range items {
		if strings.Contains(item, "/") || zk.ValidPath(join(p.Path, item)) != nil {
			return badArgument("partition", p.Path, "an item that cannot be the name of a znode")
		}
	}
	if own == nil {
		return badArgument("partition", p.Path, "nil function")
	}
	p.mu.Lock()
	busy := p.running
	p.running = true
	p.mu.Unlock()
	if busy {
		return badArgument("partition", p.Path, "it is running")
	}
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.running = false
	}()
	party := &Group{Session: p.Session, Path: join(p.Path, "party"), Layout: Shallow}
	if p.Quiet < 0 {
		return badArgument("partition", p.Path, "a negative Quiet")
	}
	digest := fnv.New64a()
	for _, item := range items {
		digest.Write(append([]byte(item), 0))
	}
	mark := itemsMark + strconv.FormatUint(digest.Sum64(), 16)
	seat, err := party.Join(ctx, p.ID, []byte(p.ID+mark))
	if err != nil {
		return err
	}
	defer func() {
		rest, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.Timeout())
		defer cancel()
		seat.Stop(rest) // continues in the background after a timeout
	}()
	return p.share(ctx, s.Logger(), party, mark, items, own)
}

// share follows the group's members, and runs the workers of the items that are
// assigned to this one.
func (p *Partitioner) share(
	ctx context.Context,
	log *slog.Logger,
	party *Group,
	mark string,
	items []string,
	own func(ctx context.Context, item string, h *Held) error,
) (err error) {
	d, err := openDirectory(ctx, p.Session, party.Path)
	if err != nil {
		return err
	}
	defer d.close()
	f := &workers{p: p, own: own, exits: make(chan workerExit), cancels: map[string]context.CancelCauseFunc{}}
	defer func() {
		panicked, late := f.stopAll()
		if panicked != nil {
			panic(panicked)
		}
		if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
			err = errors.Join(contextError(ctx), err)
		}
		err = errors.Join(err, late)
	}()
	quiet := cmp.Or(p.Quiet, time.Second)
	still := time.NewTimer(quiet)
	defer still.Stop()
	warned := false
	now, all := party.sharing(d.entries(), mark)
	for {
		select {
		case <-d.changed():
			if err := d.advance(); err != nil {
				return err
			}
			next, same := party.sharing(d.entries(), mark)
			if !slices.Equal(now, next) {
				still.Reset(quiet)
			}
			now, all = next, same
		case <-still.C:
			if !all && !warned {
				log.Warn("members of a Partitioner were given different items: "+
					"each list is shared among those who have it", "path", p.Path)
			}
			warned = !all
			assign := p.Assign
			if assign == nil {
				assign = Rendezvous
			}
			f.wants = map[string]bool{}
			for item, id := range assign(slices.Clone(now), slices.Clone(items)) {
				f.wants[item] = id == p.ID && slices.Contains(items, item)
			}
			f.reconcile(ctx)
		case gone := <-f.exits:
			if err := f.recordExit(gone); err != nil || f.panicked != nil {
				return err
			}
			f.reconcile(ctx)
		case <-ctx.Done():
			return contextError(ctx)
		}
	}
}

// itemsMark separates, in a member's data, its id from a digest of its items.
const itemsMark = " items:"

// sharing returns the sorted, distinct ids of the members whose item list has
// the digest in mark. all reports that no member has another. Members of
// earlier releases and of kazoo publish no digest, and count as sharing.
func (g *Group) sharing(list []zk.Znode, mark string) (ids []string, all bool) {
	all = true
	for _, m := range g.members(list) {
		if data := string(m.Data); strings.HasPrefix(data, m.ID+itemsMark) && data != m.ID+mark {
			all = false
		} else {
			ids = append(ids, m.ID)
		}
	}
	return distinct(ids), all
}

// workers runs one goroutine for each item of this member.
type workers struct {
	p       *Partitioner
	own     func(ctx context.Context, item string, h *Held) error
	wants   map[string]bool
	cancels map[string]context.CancelCauseFunc // of the goroutines
	exits   chan workerExit

	panicked any
}

// workerExit reports how an item's goroutine ended.
type workerExit struct {
	item     string
	err      error
	panicked any
}

// reconcile cancels the workers of unwanted items and starts the missing ones.
// An item that is wanted again while its worker is stopping starts after that
// worker's exit.
func (f *workers) reconcile(ctx context.Context) {
	for item, end := range f.cancels {
		if !f.wants[item] {
			end(errMoved)
		}
	}
	for item, wanted := range f.wants {
		if f.cancels[item] == nil && wanted {
			ctx, end := context.WithCancelCause(ctx)
			f.cancels[item] = end
			go f.work(ctx, item)
		}
	}
}

// recordExit forgets a worker that has exited, and returns its error.
func (f *workers) recordExit(gone workerExit) error {
	f.cancels[gone.item](nil)
	delete(f.cancels, gone.item)
	if f.panicked == nil {
		f.panicked = gone.panicked
	}
	return gone.err
}

// stopAll cancels all workers and waits for them. It returns the first panic
// and their joined errors.
func (f *workers) stopAll() (panicked any, err error) {
	for _, end := range f.cancels {
		end(errMoved)
	}
	for len(f.cancels) > 0 {
		err = errors.Join(err, f.recordExit(<-f.exits))
	}
	return f.panicked, err
}

// work has an item's lock, again and again, until ctx ends.
func (f *workers) work(ctx context.Context, item string) {
	gone := workerExit{item: item, err: errors.New("recipes: the item's function has ended its goroutine")}
	defer func() {
		if gone.panicked = recover(); gone.panicked != nil {
			gone.err = nil
		}
		f.exits <- gone
	}()
	gone.err = f.repeat(ctx, item)
}

func (f *workers) repeat(ctx context.Context, item string) error {
	lock := &Lock{Session: f.p.Session, Path: join(join(f.p.Path, "locks"), item), Layout: Kazoo}
	for broken := 0; ctx.Err() == nil; {
		h, err := lock.Acquire(ctx)
		switch {
		case err == nil:
			broken = 0
			if err := f.hold(ctx, item, h); err != nil {
				return err
			}
		case errors.Is(err, ErrBroken):
			err = Backoff{}.Wait(ctx, broken)
			broken++
		case sessionReplaced(ctx, f.p.Session, err):
			err = nil
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// hold calls the item's function under its lock. The error is the function's,
// unless it comes of the end of its context.
func (f *workers) hold(ctx context.Context, item string, h *Held) error {
	_, err := h.serve(ctx, func(under context.Context) error {
		if under.Err() != nil {
			return nil
		}
		f.p.owns(item, true)
		defer f.p.owns(item, false)
		err := f.own(under, item, h)
		if err == nil {
			<-under.Done() // the item stays ours
		}
		return err
	})
	return err
}

func (p *Partitioner) owns(item string, yes bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !yes {
		delete(p.owned, item)
		return
	}
	if p.owned == nil {
		p.owned = map[string]bool{}
	}
	p.owned[item] = true
}

// Owned returns the items that this member works on, sorted.
func (p *Partitioner) Owned() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Sorted(maps.Keys(p.owned))
}
