// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"hash/fnv"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
)

// Partitioner shards work: it divides a set of shards, which its fields call
// items, among the members of a group. One member works on each shard. When a
// member joins or leaves, only those shards move that have to. Every key belongs
// to a shard: Route finds its owner, and there Do serves the request.
//
// Layout, kazoo's SetPartitioner: PATH/party/HEX-ID, a Group of layout Shallow,
// and PATH/locks/ITEM, a Lock of layout Kazoo whose data is the member's id and
// address as JSON. kazoo's programs take part if both sides assign in the same
// way: kazoo's default is Deal.
//
// Cost: one write to join and one to leave, one to get a shard and one to let
// go of it. A member has two local watches, one for each shard that it has (two
// with Addr), and two for each shard that it waits for. A change of the group
// costs each member one assignment, and no message.
//
// Give all members the same shards; they must have the same Assign. While a new
// release with other shards replaces the old one, each list is shared among
// those who have it, and the log says so. If a shard is in both lists, one of
// them works on it. Only the locks decide who owns what. Members that see
// different parties, because one is behind or partitioned, wait for each
// other's shards. If the work on a shard is paused for longer than its lease,
// it continues until it checks. So send the token of its Held with everything
// that it does, or use the guard.
type Partitioner struct {
	_ noCopy

	Session zk.SessionSource // a *zk.Member survives expiry; with a *zk.Session Run returns when that ends
	Path    string
	ID      string   // of this member, unique in the group; the log warns if it is not
	Items   []string // each a name that a znode may have; SetItems changes them

	// Addr is where the others reach this member, in any form, such as
	// host:port. Owner and Route report it. It is kept in the data of each
	// lock, which Revoke overwrites. So a member with an Addr releases a
	// revoked shard, and queues for it again.
	Addr string

	// Assign returns for each shard the id of the member that should have it.
	// It gets both lists sorted and without duplicates. The default is
	// Rendezvous. It is called on Run's goroutine, and must give the same
	// result on all members. It may leave out shards, which then have no owner.
	Assign func(members, items []string) map[string]string

	// Quiet is a debounce: the shards are assigned again once no member has
	// joined or left for that long; 0 means 1 s. There is at most one
	// assignment in that time. If members keep coming and going, the shards are
	// assigned after three times Quiet, among those who have stayed for Quiet.
	// A member that twice in a row stays for less than ten times Quiet is
	// flapping. It is left out until it stays that long.
	Quiet time.Duration

	// Retry keeps one shard's failure from ending Run. If the shard's function
	// returns an error or panics, or its lock cannot be acquired, Run logs that
	// and releases the shard. After the backoff it tries again, for as long as
	// the shard is assigned to this member. The backoff starts over once the
	// function has run for a minute. With nil, the first failure ends Run.
	Retry *Backoff

	itemsSet notifier // wakes Run after SetItems
	routes   routeContexts

	mu       sync.Mutex // guards the fields below
	running  bool
	list     *itemList // nil before the first use
	replaced bool      // list is from SetItems
	owned    map[string]*shardOwnership
}

// NewPartitioner returns a member of the group at path. Call Run to take part.
func NewPartitioner(s zk.SessionSource, path, id string, items []string) *Partitioner {
	return &Partitioner{Session: s, Path: path, ID: id, Items: items}
}

// Rendezvous is the default of [Partitioner.Assign]. It gives each shard to the
// member whose hash together with the shard is the highest. A new member takes
// shards from the others, a member that goes leaves its own to them, and no
// other shard moves. Shares are equal only on average. If two hashes of 64 bits
// are the same, the member that is listed first gets the shard, so all who use
// the same order agree. Listing a member or a shard twice changes nothing.
// Without members the result is empty. It takes time in proportion to members
// times shards, and gives the same result in every version and on every
// machine. It is a pure function, and safe for concurrent use.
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

// weight hashes a member and a shard with FNV-1a, and mixes the result so that
// similar names differ in all bits. It must be the same on all members forever.
func weight(member, item string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(member))
	h.Write([]byte{0}) // a separator that no znode's name contains
	h.Write([]byte(item))
	return mix(h.Sum64())
}

// mix makes every bit of the result depend on every bit of x.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// Deal is an Assign that deals the shards out to the members in turn, as
// kazoo's SetPartitioner does. Shares differ by one shard at most, but most
// shards move when a member comes or goes. It depends on the order of both
// lists, which has to be the same for all: a Partitioner sorts them, and lists
// nothing twice. A member that is listed twice has two shares. A shard that is
// listed twice moves those that follow it, and its last place counts. Without
// members the result is empty. It takes time in proportion to the shards. It is
// a pure function, and safe for concurrent use.
func Deal(members, items []string) map[string]string {
	owners := make(map[string]string, len(items))
	for i, item := range items {
		if len(members) > 0 {
			owners[item] = members[i%len(members)]
		}
	}
	return owners
}

// errMoved is why a shard's context ends when another member is to have it.
var errMoved = errors.New("recipes: the item is another member's now")

// Run joins the group. It calls own for each shard that is assigned to this
// member, as soon as it has the shard's lock, each on a goroutine of its own.
// own's context is canceled when the lock is lost, when the shard goes to
// another member, or when ctx is; in the last two cases once the shard's calls
// of Do have finished. The lock is released when own has returned, and not
// before. If own returns nil while the shard still belongs to this member, the
// member keeps the shard. own is then called again only if the lock is lost. If
// a shard is lost with a session, or because of an operator, Run gets it back.
// Items that stay are not disturbed when others move. The log names a shard
// whose handover takes longer than a session timeout.
//
// When Run begins to stop, it leaves the group at once. So each shard moves as
// soon as its own function has returned, however slow the others are.
//
// If a full tree, a quota or a session's limit refuses to let it join or to lock a
// shard, Run logs that, waits and tries again.
//
// Run returns ctx's error when ctx is canceled. Without Retry it returns an
// error of own, unless that is its context's. Whatever own returns after its
// shard was lost or has moved is only logged. If own panics, Run without Retry
// logs own's stack and panics with the same value; a crash prints that stack
// too. If own calls runtime.Goexit, that is an error. Run also returns any
// other error of writing or reading but the end of a session. What the other
// functions then return is joined to it. When Run returns, all functions have
// returned. All shards have been released and the group has been left, or that
// continues in the background.
func (p *Partitioner) Run(ctx context.Context, own func(ctx context.Context, item string, h *Held) error) error {
	s, err := session(ctx, p.Session, "partition", p.Path)
	if err != nil {
		return err
	}
	if own == nil {
		return badArgument("partition", p.Path, "nil function")
	}
	items, err := p.begin()
	if err != nil {
		return err
	}
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.running = false
	}()
	group := p.group()
	if p.Quiet < 0 {
		return badArgument("partition", p.Path, "a negative Quiet")
	}
	var membership *Presence
	limits := &limitWaiter{src: p.Session, warning: "no room to own shards", about: slog.String("path", p.Path)}
	err = limits.outlast(ctx, func() (err error) {
		membership, err = group.Join(ctx, p.ID, []byte(p.ID+items.mark))
		return err
	})
	if err != nil {
		return err
	}
	defer func() {
		rest, cancel := finishContext(ctx, s, s.Timeout())
		defer cancel()
		membership.Stop(rest) // after a timeout, the removal continues in the background
	}()
	return p.share(ctx, s, limits, group, membership, items, own)
}

func (p *Partitioner) group() *Group {
	return &Group{Session: p.Session, Path: zkpath.Join(p.Path, "party"), Layout: Shallow}
}

// begin marks p as running, and returns its shards.
func (p *Partitioner) begin() (*itemList, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running {
		return nil, badArgument("partition", p.Path, "it is running")
	}
	if !p.replaced {
		p.list = nil // Items may have changed since the last Run
	}
	items, err := p.itemsLocked()
	p.running = err == nil
	return items, err
}

// share follows the group's members and the shards, and runs the workers of the
// shards that are assigned to this member.
func (p *Partitioner) share(
	ctx context.Context,
	s *zk.Session,
	limits *limitWaiter,
	group *Group,
	membership *Presence,
	items *itemList,
	own func(ctx context.Context, item string, h *Held) error,
) (err error) {
	d, err := followDirectory(ctx, p.Session, "partition", group.Path)
	if err != nil {
		return err
	}
	defer d.close()
	f := &workers{
		p:       p,
		own:     own,
		limits:  limits,
		log:     s.Logger().With("path", p.Path),
		timeout: s.Timeout(),
		cancels: map[string]context.CancelCauseFunc{},
		exits:   make(chan shardExit),
	}
	defer func() {
		// Leave first: the others take no shard of a member that is in the group.
		now, cancel := context.WithCancel(ctx)
		cancel()
		membership.Stop(now) // the canceled context only starts the removal; Run waits for it later
		panicked, late := f.stopAll()
		if panicked != nil {
			panicked.repanic()
		}
		if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
			err = errors.Join(wait.Cause(ctx), err)
		}
		err = errors.Join(err, late)
	}()
	b := newBalancer(p, s, items, group.members(d.entries()))
	defer b.close()
	var retryItems <-chan time.Time
	for {
		select {
		case <-d.changed():
			// A wrong ACL would stop all members at once, so they keep their shards until it is put right.
			if err := d.advance(); err != nil && !noAuth(err) {
				return err
			}
			b.setMembers(group.members(d.entries()))
		case <-p.itemsSet.notified():
			next, err := p.items()
			if err != nil {
				return err
			}
			if next.mark == b.items.mark {
				continue
			}
			switch err := membership.Set(ctx, []byte(p.ID+next.mark)); {
			case err == nil:
				b.setItems(next)
			case atLimit(err): // the old shards still need their owners meanwhile
				limits.warn(ctx, err)
				retryItems = time.After(retryBackoff.Max)
			default:
				return preferContextError(ctx, err)
			}
		case <-retryItems:
			p.itemsSet.notify()
		case <-b.due.C:
			if wants := b.assign(); wants != nil {
				f.wants = wants
				f.reconcile(ctx)
			}
		case <-b.twinStays.C:
			b.log.Warn("members of a Partitioner share an id, and so one share of the shards: give each its own",
				"id", p.ID)
		case gone := <-f.exits:
			if err := f.recordExit(gone); err != nil || f.panicked != nil {
				return err
			}
			f.start(ctx, gone.item)
		case <-ctx.Done():
			return wait.Cause(ctx)
		}
	}
}

// Owned returns the shards that this member works on, sorted.
func (p *Partitioner) Owned() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Sorted(maps.Keys(p.owned))
}
