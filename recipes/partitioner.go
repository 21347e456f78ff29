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
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
)

// Partitioner divides a set of shards among the instances of a service, so that
// each shard is worked on by one instance. When an instance joins or leaves,
// only those shards move that have to. The API calls a shard an item, and calls
// the instances that share a Path the members of a group.
//
// Every instance calls [Partitioner.Run], which runs a function for each shard
// that the instance owns:
//
//	p := recipes.NewPartitioner(m, "/app/shards", m.ID(), []string{"a", "b", "c"})
//	err := p.Run(ctx, func(ctx context.Context, shard string, h *recipes.Held) error {
//		return serve(ctx, shard) // ctx is canceled when the shard moves
//	})
//
// A Partitioner also maps every key, such as a user ID, to a shard. Use
// [Partitioner.Route] to send a request to the instance that owns the key's
// shard, and [Partitioner.Do] to serve the request on that instance.
//
// # Ownership
//
// Each shard has a lock, and only that lock decides who owns the shard.
// Instances may disagree about who is in the group, because one of them lags or
// is cut off by a network partition. If they then want the same shard, one
// waits for the other to release it.
//
// Suppose that the process that owns a shard is paused for longer than its
// session's lease. When the process resumes, it keeps working until it next
// checks its Held, although the shard may have moved by then. To guard against
// such an owner, send the fencing token [Held.Token] with everything that it
// does, or add [Held.Guard] to its transactions.
//
// # Instances with different shards
//
// All instances must use the same Assign function, and should have the same
// list of shards. The lists may differ while you roll out a release that
// changes them. In that case a warning is logged, the old list is divided among
// the old instances, and the new list among the new instances. A shard that is
// in both lists is still worked on by only one instance at a time.
//
// # Cost
//
// Joining the group, leaving it, acquiring a shard and releasing a shard cost
// one write each. When the group changes, each instance computes the assignment
// once, without sending a message.
//
// Each instance sets these local watches:
//
//   - two, however many shards it has
//   - one for each shard that it owns, or two if Addr is set
//   - two for each shard that it is waiting for
//
// # Sharing shards with kazoo
//
// A Partitioner uses the same znodes as kazoo's SetPartitioner. The instances
// form a [Group] whose Layout is [Shallow], so each has a znode
// PATH/party/HEX-ID. Each shard has a [Lock] at PATH/locks/ITEM, whose Layout
// is [Kazoo]. An instance stores its ID and address, as JSON, in its znode for
// that lock.
//
// Programs that use kazoo can take part if both sides assign shards in the same
// way. To match kazoo's default, set Assign to [Deal].
type Partitioner struct {
	_ noCopy

	// Session provides the session. With a *zk.Member, Run continues after a
	// session has expired. With a *zk.Session, Run returns when that session
	// ends.
	Session zk.SessionSource

	Path  string
	ID    string   // identifies this instance; must be unique in the group, or a warning is logged
	Items []string // the shards, each a valid znode name; use SetItems to change them

	// Addr is the address at which other instances can reach this one, in any
	// form, such as host:port. Owner and Route report it to their callers.
	//
	// If Addr is set, the instance publishes it in the data of each shard lock
	// that it holds. Calling Revoke on such a lock overwrites the data, and so
	// erases the address. If that happens, the instance releases the shard and
	// queues for the lock again.
	Addr string

	// Assign decides which instance should own each shard. It is given the IDs
	// of the instances and the names of the shards, both sorted and without
	// duplicates, and returns a map from shard to ID. A shard that is missing
	// from the map gets no owner. The default is Rendezvous.
	//
	// Assign is called on Run's goroutine, and must return the same result on
	// all instances.
	Assign func(members, items []string) map[string]string

	// Quiet debounces changes of the group: shards are reassigned once no
	// instance has joined or left for this long, and at most once in each such
	// period. Zero means 1 s.
	//
	// If instances keep joining and leaving, the shards are reassigned anyway
	// after three times Quiet, among the instances that have been in the group
	// for at least Quiet.
	//
	// An instance that keeps joining and leaving gets no shards for a while. A
	// stay in the group counts as short if it lasts less than ten times Quiet.
	// After two short stays in a row, an instance is left out of assignments
	// until it has been in the group for ten times Quiet without a break.
	Quiet time.Duration

	// Retry keeps the failure of one shard from ending Run. If Retry is nil,
	// the first failure ends Run.
	//
	// A shard fails if the function passed to Run returns an error or panics,
	// or if the shard's lock cannot be acquired. With Retry, Run logs the
	// failure, releases the shard, and tries again after the backoff, for as
	// long as the shard is assigned to this instance. The backoff is reset once
	// the function has run for a minute.
	Retry *Backoff

	itemsSet call.Notifier // wakes Run after SetItems
	routes   routeContexts

	mu       sync.Mutex // guards the fields below
	running  bool
	list     *itemList // nil before the first use
	replaced bool      // list was set by SetItems, so Items is ignored
	owned    map[string]*shardOwnership
}

// NewPartitioner returns a Partitioner for the instance with the given ID,
// which shares the shards in items with the other instances that use path. The
// instance joins the group when you call Run.
func NewPartitioner(s zk.SessionSource, path, id string, items []string) *Partitioner {
	return &Partitioner{Session: s, Path: path, ID: id, Items: items}
}

// Rendezvous assigns shards to instances by rendezvous hashing, and is the
// default for [Partitioner.Assign]. Each shard is given to the instance whose
// ID, hashed together with the shard's name, has the highest value. As a
// result, the only shards that move are those that a new instance takes from
// the others, and those of an instance that leaves. Instances get equal numbers
// of shards only on average.
//
// The hash has 64 bits. If two instances tie for a shard's highest hash, the
// shard is given to the one that comes first in the members argument, so
// callers that pass members in the same order get the same result. Duplicates
// in members or items have no effect. If members is empty, the result is empty
// too.
//
// Rendezvous is a pure function that is safe for concurrent use, and returns
// the same result in every version and on every machine. Its running time is
// proportional to the number of instances times the number of shards.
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

// weight hashes an instance's ID and a shard's name with FNV-1a, and mixes the
// result so that similar names get unrelated hashes. The result must never
// change, because all instances have to compute the same assignment.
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

// Deal is an alternative for [Partitioner.Assign] that assigns the shards round
// robin, as kazoo's SetPartitioner does. The numbers of shards per instance
// differ by at most one, but most shards move whenever an instance joins or
// leaves.
//
// The result depends on the order of both lists, so all callers must use the
// same order. A Partitioner ensures this by sorting the lists and removing
// duplicates.
//
// Deal itself does not remove duplicates: it gives items[i] to
// members[i%len(members)]. An instance that is listed twice therefore gets two
// shares. If a shard is listed twice, its last position decides its owner, but
// both entries use up a turn. If members is empty, so is the result.
//
// Deal is a pure function that is safe for concurrent use. Its running time is
// proportional to the number of shards.
func Deal(members, items []string) map[string]string {
	owners := make(map[string]string, len(items))
	for i, item := range items {
		if len(members) > 0 {
			owners[item] = members[i%len(members)]
		}
	}
	return owners
}

// errMoved is the cause with which a shard's context is canceled when the shard
// has been assigned to another instance.
var errMoved = errors.New("recipes: the item is another member's now")

// Run joins the group, and works on the shards that are assigned to this
// instance until ctx is canceled. For each such shard, it acquires the shard's
// lock and then calls your function, own, on a separate goroutine. The lock is
// not released before own has returned. When shards are reassigned, those that
// remain with this instance are not disturbed.
//
// The context passed to own is canceled in these cases:
//
//   - The context is canceled if the shard's lock is lost, because the session
//     was lost or an operator intervened. Run then acquires the lock again.
//   - It is canceled if the shard is assigned to another instance, or if the
//     context passed to Run is canceled. In both cases, Run first lets the
//     running calls of [Partitioner.Do] for that shard finish.
//
// If your function returns nil while its shard is still assigned to this
// instance, the instance keeps the shard. Run calls the function again for that
// shard only after losing the shard's lock and acquiring it again. If handing
// over a shard takes longer than a session timeout, Run logs a warning that
// names the shard.
//
// # Stopping
//
// When Run begins to stop, it leaves the group immediately. Each shard can then
// move as soon as your function has returned for that shard, without waiting
// for the other shards. Run returns only after all calls of your function have
// returned. By then, Run has either released the shards and left the group, or
// continues to do so in the background.
//
// # Errors
//
// Run returns the context's error when ctx is canceled. If your function
// returns errors while Run is stopping, they are joined to the error that Run
// returns. Run also stops with an error in these cases:
//
//   - Run stops if your function returns an error or calls runtime.Goexit, and
//     Retry is nil. Returning the error of the function's own context does not
//     stop Run. Neither does an error that is returned after the shard was lost
//     or has moved, which is only logged.
//   - Run stops if a read or a write of the tree fails. It does not stop if the
//     cause is the end of a session, or a resource limit such as a quota. If
//     Retry is set, Run also retries when it fails to acquire a shard's lock.
//
// Joining the group or locking a shard can fail because the tree is full, or
// because a quota or a per-session limit has been reached. Run then logs a
// warning, waits and tries again.
//
// If the function that you pass to Run panics and Retry is nil, Run logs the
// function's stack trace and panics with the same value. If the program crashes
// as a result, the crash output includes that stack trace too.
func (p *Partitioner) Run(ctx context.Context, own func(ctx context.Context, item string, h *Held) error) error {
	s, err := call.Session(ctx, p.Session, "partition", p.Path)
	if err != nil {
		return err
	}
	if own == nil {
		return fault.BadArgument("partition", p.Path, "nil function")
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
		return fault.BadArgument("partition", p.Path, "a negative Quiet")
	}
	var membership *Presence
	limits := &call.LimitWaiter{Src: p.Session, Warning: "no room to own shards", About: slog.String("path", p.Path)}
	err = limits.Retry(ctx, func() (err error) {
		membership, err = group.Join(ctx, p.ID, []byte(p.ID+items.mark))
		return err
	})
	if err != nil {
		return err
	}
	defer func() {
		rest, cancel := call.FinishContext(ctx, s, s.Timeout())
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
		return nil, fault.BadArgument("partition", p.Path, "it is running")
	}
	if !p.replaced {
		p.list = nil // Items may have changed since the last Run
	}
	items, err := p.itemsLocked()
	p.running = err == nil
	return items, err
}

// share is the main loop of Run. It follows changes of the group and of the
// list of shards, and runs a worker for each shard that is assigned to this
// instance.
func (p *Partitioner) share(
	ctx context.Context,
	s *zk.Session,
	limits *call.LimitWaiter,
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
		// Leave the group before stopping the workers, because other instances
		// do not take over the shards of an instance that is still in the
		// group.
		now, cancel := context.WithCancel(ctx)
		cancel()
		membership.Stop(now) // the canceled context only starts the removal; Run waits for it later
		panicked, late := f.stopAll()
		if panicked != nil {
			panicked.Repanic()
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
			// Ignore ErrNoAuth, because a wrong ACL would otherwise stop all
			// instances at the same time. They keep their shards until the ACL
			// is corrected.
			if err := d.advance(); err != nil && !fault.NoAuth(err) {
				return err
			}
			b.setMembers(group.members(d.entries()))
		case <-p.itemsSet.Notified():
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
			case call.AtLimit(err): // keep running and retry later, because the old shards still need their owners
				limits.Warn(ctx, err)
				retryItems = time.After(call.RetryBackoff.Max)
			default:
				return fault.PreferContextError(ctx, err)
			}
		case <-retryItems:
			p.itemsSet.Notify()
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

// Owned returns the sorted names of the shards that this instance is currently
// working on.
func (p *Partitioner) Owned() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Sorted(maps.Keys(p.owned))
}
