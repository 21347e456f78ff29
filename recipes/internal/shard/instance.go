// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/timings"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/publish"
	"github.com/zk/zk/recipes/internal/subtree"
)

// Config holds the settings of a recipes.Partitioner, without zero values that
// stand for a default.
type Config struct {
	Session        zk.SessionSource
	Layout         *Layout
	Path           string
	ID, Addr, Data string
	Quiet          time.Duration
	Assign         func(members, items []string) map[string]string
	Planner        func(context.Context, Fleet) (map[string][]string, error) // may be nil
	Retry          bool                                                      // a panic of Assign is only logged
	Limits         *call.LimitWaiter
}

// Instance is one run of a Partitioner as a member of its group. Call Update
// with each version of the group's znodes, beginning before Join, and call Close
// at the end. All methods are safe for concurrent use.
type Instance struct {
	Config
	run     string
	first   *zk.Session // the session at the start
	log     *slog.Logger
	timeout time.Duration // of the session
	gate    gate

	seat, member publish.Publisher
	life         context.Context // of the goroutines; canceled by Close
	end          context.CancelFunc
	membership   context.Context // canceled by Withdraw
	withdraw     context.CancelFunc
	goroutines   sync.WaitGroup
	reassigned   call.Notifier
	panics       chan error

	mu             sync.Mutex // guards the fields below
	tree           *subtree.Tree
	zxid           zk.Zxid
	state          *state
	entriesVersion int           // counts the changes to the stored plan and to the lists
	changed        chan struct{} // closed at the next change; nil while nobody waits
	roster         roster
	outages        timings.Outages
	list           *List
	listed         time.Time // when the instance got list
	seated         time.Time // when the instance first saw its seat; zero while it has none
	leaving        bool
	mine           map[string]bool // the shards that this instance should own
	news           map[string]bool // the changes to mine since the last call of Reassignments
	reports        map[failure]*failureReport
}

// NewInstance returns an instance with the given list of shards. s is the
// current session of cfg.Session.
func NewInstance(cfg Config, s *zk.Session, list *List) *Instance {
	var random [runDigits / 2]byte
	rand.Read(random[:])
	in := &Instance{
		Config: cfg, run: hex.EncodeToString(random[:]), first: s, log: s.Logger().With("path", cfg.Path),
		timeout: s.Timeout(), listed: time.Now(), state: newState(cfg.Layout), outages: timings.Outages{},
		list: list, mine: map[string]bool{}, news: map[string]bool{}, reports: map[failure]*failureReport{},
		panics: make(chan error, 1),
	}
	in.roster = roster{self: cfg.ID, quiet: cfg.Quiet, timeout: in.timeout, log: in.log}
	in.gate = gate{patience: in.timeout, calls: map[*Pass]struct{}{}, progress: func() {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.wakeLocked()
	}, keepers: map[*Keeper]struct{}{}}
	in.life, in.end = context.WithCancel(context.Background())
	in.membership, in.withdraw = context.WithCancel(in.life)
	return in
}

// Update shows the instance the group's znodes as of zxid. It reports whether
// the Fleet may have changed.
func (in *Instance) Update(tree *subtree.Tree, zxid zk.Zxid) (changed bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	s, now := in.state, time.Now()
	version := s.version
	type pair struct{ old, now zk.Znode }
	var touched []string
	for _, c := range subtree.Diff(in.tree, tree, func(old, now zk.Znode) pair { return pair{old, now} }) {
		if item := s.apply(c.old, c.now); item != "" {
			touched = append(touched, item)
			if entry := s.shards + "/" + item; c.old.Path == entry || c.now.Path == entry {
				in.entriesVersion++
			}
		}
	}
	in.tree, in.zxid = tree, zxid
	if _, ok := s.seats[in.run]; !ok {
		in.seated = time.Time{}
	} else if in.seated.IsZero() {
		in.seated = now
	}
	if s.regrouped {
		if s.derive(in.list) {
			in.entriesVersion++
			touched = slices.Concat(touched, s.items, s.known[s.keys.list].all(), slices.Collect(maps.Keys(in.outages)))
		}
		in.roster.update(s.members, now)
		in.roster.elected = s.elected == in.run
	}
	for _, item := range touched {
		in.followLocked(item)
		in.outages.Change(item, s.unserved(item), now)
	}
	// Without a record, the last mapping stays valid for the locks that it
	// covers, because a new record needs the acknowledgement of their holders.
	if s.keys != (keyRecord{}) {
		in.gate.set(s.mapping(), zxid)
	}
	in.wakeLocked()
	return s.version != version
}

// followLocked decides whether this instance should own a shard. It never takes
// a shard that is missing from its list, but keeps one until the plan has found
// it a new owner. Without an entry that can be decoded, nothing moves.
func (in *Instance) followLocked(item string) {
	had, owner := in.mine[item], in.state.entries[item].owner
	want := had && owner == 0 && in.list.has(item) || owner == hashID(in.ID) && (had || in.list.has(item))
	if want != had {
		put(in.mine, item, true, want)
		in.news[item] = want
		in.reassigned.Notify()
	}
}

func (in *Instance) wakeLocked() {
	if in.changed != nil {
		close(in.changed)
		in.changed = nil
	}
}

// Changed returns a channel that is closed when the instance next learns
// anything about the group.
func (in *Instance) Changed() <-chan struct{} {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.changed == nil {
		in.changed = make(chan struct{})
	}
	return in.changed
}

// maxConflicts is how many writes in a row may conflict before that counts as a
// failure. It happens if an ACL hides a znode that has to be written.
const maxConflicts = 12

// repeat calls step after each change, and at the time that step returns unless
// that is zero, until ctx is done. If step fails, repeat logs the error and
// backs off. It never gives up, because whatever refuses one instance's write
// would stop all instances at the same time.
func (in *Instance) repeat(ctx context.Context, step func(context.Context) (again time.Time, err error)) {
	var warnings call.WarningLimit
	for attempt := 0; ctx.Err() == nil; {
		changed := in.Changed()
		again, err := step(ctx)
		switch {
		case err == nil:
			attempt = 0
		case errors.Is(err, errCramped):
			continue
		default:
			passing := outdated(err) && attempt < maxConflicts
			if call.AtLimit(err) {
				in.Limits.Warn(ctx, err)
			} else if !passing && !fault.SessionOver(err) && ctx.Err() == nil && warnings.Allow() {
				in.log.Warn("cannot store the plan of the shards; retrying", "err", err)
			}
			retry := time.Now().Add(call.RetryBackoff.Bound(attempt))
			if again.IsZero() || retry.Before(again) {
				again = retry
			}
			attempt++
			if !passing { // so that not every change causes a write that fails
				wait.Sleep(ctx, call.RetryBackoff.Base)
			}
		}
		await(ctx, changed, again)
	}
}

// await waits for changed, for ctx, or until the given time unless that is zero.
func await(ctx context.Context, changed <-chan struct{}, until time.Time) {
	var due <-chan time.Time
	if !until.IsZero() {
		t := time.NewTimer(time.Until(until))
		defer t.Stop()
		due = t.C
	}
	select {
	case <-changed:
	case <-due:
	case <-ctx.Done():
	}
}

// SetList replaces the instance's list of shards.
func (in *Instance) SetList(list *List) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if list.digest == in.list.digest {
		return
	}
	before := in.list
	in.list, in.listed = list, time.Now()
	for _, item := range slices.Concat(before.names, list.names) {
		in.followLocked(item)
	}
	in.wakeLocked()
}

// Panics returns a channel that delivers a *fault.PanicError if Assign panics
// and Retry is not set.
func (in *Instance) Panics() <-chan error { return in.panics }

// Reassigned returns a channel that delivers when Reassignments has news.
func (in *Instance) Reassigned() <-chan struct{} { return in.reassigned.Notified() }

// Reassignments returns the shards that the instance should begin (true) or
// cease (false) to own, since the previous call.
func (in *Instance) Reassignments() map[string]bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	news := in.news
	in.news = map[string]bool{}
	return news
}

// LockData returns the data for this instance's znode in a shard's lock.
func (in *Instance) LockData(unserved bool) []byte {
	data, _ := json.Marshal(lockData{in.ID, in.Addr, in.run, unserved}) // always encodes
	if unserved {
		data = append(data, ' ') // so that true takes as much room as false; see Layout
	}
	return data
}

// AwaitLock waits until the instance has seen the group as it was when the lock
// with the given token was created, or until ctx is done. See [Pass.Covers].
func (in *Instance) AwaitLock(ctx context.Context, lock zk.Token) {
	for ctx.Err() == nil {
		changed := in.Changed()
		in.mu.Lock()
		seen := in.zxid >= zk.Zxid(lock)
		in.mu.Unlock()
		if seen {
			return
		}
		await(ctx, changed, time.Time{})
	}
}

// Admit returns a Pass for a call of Do, or nil while the key is moving to
// another shard. cancel is called if the call delays such a move for too long.
func (in *Instance) Admit(key string, cancel context.CancelCauseFunc) *Pass {
	in.mu.Lock()
	early := in.earlyLocked(key)
	in.mu.Unlock()
	if early {
		return nil
	}
	return in.gate.enter(key, cancel)
}

// earlyLocked reports whether key names a shard that the stored list is about to
// get. A request for that shard has to wait, because the stored list would hash
// the name to another shard. The other members have Quiet to publish the same
// list. If one keeps another list, the name is an ordinary key, so that it does
// not wait for a whole rollout.
func (in *Instance) earlyLocked(key string) bool {
	s := in.state
	if stored := s.known[s.keys.list]; stored == nil || stored.has(key) || !in.list.has(key) {
		return false
	}
	differs := func(m member) bool { return m.run != in.run && m.list != in.list.digest }
	return time.Since(in.listed) < in.Quiet || !slices.ContainsFunc(s.members, differs)
}

// Fleet returns the group as the instance last saw it.
func (in *Instance) Fleet() Fleet {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.state.fleet(in.state.members)
}

// Item returns the shard that key belongs to.
func (in *Instance) Item(key string) string {
	in.mu.Lock()
	list := cmp.Or(in.state.known[in.state.keys.list], in.list)
	if in.earlyLocked(key) {
		list = in.list
	}
	in.mu.Unlock()
	return list.Of(key)
}

// Holder returns the holder of a shard's lock, as the instance last saw it.
func (in *Instance) Holder(item string) Holder {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.state.holder(item)
}

// Departed is like [Router.Departed], but needs no read.
func (in *Instance) Departed(h Holder) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.state.departed(h)
}

// Leave asks the Planner to move this instance's shards away.
func (in *Instance) Leave() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.leaving = true
	in.wakeLocked()
}

// CanHandOver reports whether there is a Planner that moves the shards of an
// instance that is leaving, and another instance that could take one of them.
func (in *Instance) CanHandOver() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	s := in.state
	if in.Planner == nil || s.legacy || !s.seats[s.elected].Planner {
		return false
	}
	lists := map[*List]bool{}
	for _, m := range s.staying() {
		if m.run == in.run {
			continue
		}
		if m.id == in.ID {
			return false // the plan cannot tell the two apart, and the other one is waiting for the locks
		}
		lists[s.known[m.list]] = true
	}
	for l := range lists {
		for item := range in.mine {
			if l.has(item) {
				return true
			}
		}
	}
	return false
}
