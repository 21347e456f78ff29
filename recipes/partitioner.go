// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/shard"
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
// A shard always goes through the same steps on an instance: lock, load, serve,
// drain, save, unlock. In the drain, Do rejects new requests, and the running ones
// finish. The save is whatever your function does once its context is canceled.
//
// The instance that has been in the group longest is elected to decide where the
// shards should live. It makes a plan with its own [Partitioner.Assign] or
// [Partitioner.Planner], and stores the plan in the tree for all instances to
// follow. Each shard also has a lock, and only that lock decides who owns the
// shard. Neither a bad plan nor an instance that lags behind can therefore give
// a shard two owners.
//
// Suppose that the process that owns a shard is paused for longer than its
// session's lease. When the process resumes, it keeps working until it next
// checks its Held, although the shard may have moved by then. To guard against
// such an owner, send the fencing token [Held.Token] with everything that it
// does, or add [Held.Guard] to its transactions.
//
// # Instances with different shards
//
// The instances' lists of shards may differ while you roll out a release that
// changes them. An instance never gets a shard that is missing from its own
// list, and an added shard starts as soon as one instance has it.
//
// All instances map keys by a list that is stored with the plan. The stored list
// changes once all running instances have the same new one. All shards that have
// served a hashed key then restart together: they are drained, saved, locked and
// loaded again. A key moves to another shard only after all of them are saved or
// have lost their locks, so it never has two owners. Any other shard restarts at
// its first hashed key, so that the fencing token of a hashed key never goes down.
// A shard that is addressed only by its name does not restart.
//
// # Cost
//
// Moving a shard costs at most four small writes, however many shards there are,
// and one more if the handover takes over a second. Starting and stopping an
// instance cost about three writes each. An idle group makes no writes.
//
// Each running instance keeps a [Cache] of Path, so keep your own data
// elsewhere. It sets three local watches, and two more for each shard that it
// owns or waits for.
//
// # Znodes
//
// The plan is stored below PATH/plan, in one znode for each shard. Unless it has
// a Planner, the last instance to stop deletes the plan, but not if its Run has
// failed.
//
// # Access control
//
// Every instance must be allowed to read Path, and to read, create, write and
// delete the znodes below PATH/plan.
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
// way. To match kazoo's default, set Assign to [Deal], and give kazoo a set of
// strings, because it sorts integers as numbers. Such a program follows no plan.
// While one is in the group, Assign makes the plan even if there is a Planner. If
// the lists of shards then differ, a key can have two owners, and a shard none.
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
	// The instance publishes Addr in the data of each shard lock that it holds.
	// Calling Revoke on such a lock overwrites the data, so the instance then
	// releases the shard and queues for the lock again.
	Addr string

	// Assign decides which instance should own each shard. It is given the IDs
	// of the instances and the names of the shards, both sorted and without
	// duplicates, and returns a map from shard to ID. A shard that is missing
	// from the map gets no owner. The default is Rendezvous.
	//
	// Only the elected instance calls Assign. While the lists of shards differ,
	// it calls Assign once for each set of shards that the same instances have.
	// Each call gets the IDs of those instances and the whole list of one of
	// them, but its result counts only for the shards in the set. If Assign
	// panics, Run panics with the same value. With Retry, the panic is logged
	// instead, the last plan stays in effect, and Assign is called again.
	Assign func(members, items []string) map[string]string

	// Planner, if not nil, makes the plan instead of Assign. Even suits most
	// services. Write your own function to place shards by the instances' Data,
	// by load or by an operator's settings.
	//
	// The elected instance calls Planner after the Fleet has changed, and at
	// least once in each period of Quiet. An instance does not call Planner
	// until it has been in the group for Quiet, so that other instances can join
	// too. Planner may modify f, and its context expires after a session timeout.
	// If Planner returns an error or panics, that is logged, and the last plan
	// stays in effect.
	//
	// A shard that the plan leaves out gets no owner, and is not reported as
	// unserved. If the plan gives a shard to an instance that does not have the
	// shard in its list, the shard goes to an instance that does.
	Planner func(ctx context.Context, f Fleet) (Plan, error)

	// Data tells the Planner about this instance, for example its zone or its
	// weight. It must be valid UTF-8.
	Data string

	// Load, if not nil, is called under a shard's lock, before Do serves the
	// shard. Its context is canceled if the shard is lost or moves, but has no
	// deadline, so add your own. If Load returns nil, the function passed to Run
	// is always called next, so that function can free what Load has set up.
	//
	// If Load returns an error, the shard is released. With a Planner, the error
	// is logged and reported in Fleet.Failed, and Load is retried after a
	// backoff for as long as the plan keeps the shard here. Without a Planner,
	// the shard fails as described for Retry. A panic counts as an error if Retry
	// is set, and otherwise makes Run panic.
	Load func(ctx context.Context, item string, h *Held) error

	// Quiet debounces changes of the group for Assign: shards are reassigned
	// once no instance has joined or left for this long, and at most once in
	// each such period. Zero means 1 s.
	//
	// If instances keep joining and leaving, the shards are reassigned anyway
	// after three times Quiet, among the instances that have been in the group
	// for at least Quiet.
	//
	// An instance that keeps joining and leaving gets no shards for a while, also
	// with a Planner. A stay in the group counts as short if it lasts less than
	// ten times Quiet plus a session timeout. After two short stays in a row, an
	// instance is left out until it has been in the group for that long.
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

	router shard.Router
	routes routeContexts

	mu       sync.Mutex // guards the fields below
	running  bool
	table    *shardTable // nil unless Run has joined the group
	fleet    *fleetCopy  // nil unless Fleet has been called since the last change
	list     *shard.List // nil before the first use
	replaced bool        // list was set by SetItems, so Items is ignored
}

// NewPartitioner returns a Partitioner for the instance with the given ID,
// which shares the shards in items with the other instances that use path. The
// instance joins the group when you call Run.
func NewPartitioner(src zk.SessionSource, path, id string, items []string) *Partitioner {
	return &Partitioner{Session: src, Path: path, ID: id, Items: items}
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
		if best := shard.Rendezvous(members, item); best != "" {
			owners[item] = best
		}
	}
	return owners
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

// SetItems replaces the list of shards, either before Run or while Run is
// running. From then on, the Items field is ignored. Call SetItems on every
// instance, for example whenever a [Live] that holds the list changes.
//
// With the next plan, a shard that was added gets an owner, and a shard that no
// instance has any more is released. With [Rendezvous], all other shards keep
// their owners. Once all running instances have the same list, the shards that
// have served hashed keys restart, and keys move to their new shards. If the tree
// or a quota is full, the change may be delayed until there is space, and Run
// logs a warning.
//
// SetItems does not block. If a shard's name is not a valid znode name, SetItems
// returns [zk.ErrBadArguments] and changes nothing.
func (p *Partitioner) SetItems(items []string) error {
	list, err := shard.NewList(p.Path, items)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.list, p.replaced = list, true
	if p.table != nil {
		p.table.in.SetList(list)
	}
	return nil
}

// current returns the list of shards, and the table if Run has joined the group.
func (p *Partitioner) current() (*shard.List, *shardTable, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	list, err := p.listLocked()
	return list, p.table, err
}

func (p *Partitioner) listLocked() (_ *shard.List, err error) {
	if p.list == nil {
		p.list, err = shard.NewList(p.Path, p.Items)
	}
	return p.list, err
}

func (p *Partitioner) layout() *shard.Layout {
	return shard.NewLayout(p.Path, (&Group{Layout: Shallow}).id)
}

// Owned returns the sorted names of the shards that this instance is currently
// working on. It leaves out the shards that are still loading.
func (p *Partitioner) Owned() []string {
	p.mu.Lock()
	s := p.table
	p.mu.Unlock()
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.owned))
}
