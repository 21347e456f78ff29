// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/clock"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// TimedLease is a lease that lasts for a fixed time, whatever happens to its
// holder. Unless the lease is released, no other holder can get it before it
// expires, even if the holder's instance restarts. There is no wait queue:
// [TimedLease.Try] either gets the lease or fails. To run jobs on a schedule,
// use [Cron] instead.
//
// A typical use is to do something at most once per interval, such as sending
// an alert:
//
//	_, err := recipes.NewTimedLease(m, "/app/alert", rand.Text(), time.Hour).Try(ctx)
//	if errors.Is(err, recipes.ErrNotAcquired) {
//		return nil // an alert was sent within the last hour
//	} else if err != nil {
//		return err
//	}
//	return sendAlert(ctx) // keep the lease, so that later attempts fail
//
// To limit an action to once per interval, give each attempt a new Holder name,
// for example from crypto/rand.Text. If you reuse the current holder's name,
// Try renews the lease instead of failing, so every attempt succeeds.
//
// You cannot use [Revoke] to ask the holder of a TimedLease to release it.
//
// # Losing the lease
//
// The [Held] of a TimedLease does not end with the session, but when the
// lease's time is up. A holder that is cut off by a network partition therefore
// keeps the lease for its full duration.
//
// The holder times its lease by two clocks: its view of the ensemble's time,
// and the local clock, counted from when it requested the lease. [Held.Lost] is
// closed as soon as either clock says that the time is up.
//
// A holder can also lose a TimedLease before its time is up. The holder notices
// such a loss as long as it can get a live session from the Session field. A
// lease is lost early in these cases:
//
//   - Someone else takes the lease by force, takes it over under the same
//     Holder name, or shortens it.
//   - The tree is restored from a backup that lacks the lease or its renewal.
//
// A holder whose process is paused past the end of the lease keeps working
// until it next checks its Held. To guard against such a holder, write to the
// tree through [Held.Fenced], and send the fencing token [Held.Token] with
// every request to another system.
//
// Releasing a TimedLease early with [Held.Release] needs a live session.
// Without one, Release fails, and others have to wait until the lease expires.
//
// # Cost
//
// Acquiring, renewing and releasing the lease cost one write each. Acquiring
// costs two writes if it replaces another holder's expired lease. A Try that
// does not get the lease costs one round trip and no write. Nobody waits for a
// TimedLease, so these calls wake no waiters in other processes. The holder
// uses one local watch and one goroutine.
//
// # Znodes
//
// The lease is the znode PATH/lease_holder, which has a TTL. Its data is
// {"version":1,"holder":HOLDER,"end":TIME}, where TIME is in UTC, to the
// second. With more than one slot, the znodes are PATH/0/lease_holder,
// PATH/1/lease_holder and so on.
//
// PATH is a container, which is deleted automatically after the lease is
// released, or a minute after the lease expires. If [zk.Config.RefuseTTL] is
// set, the znode of a lease that is never released stays in the tree.
//
// # Sharing a lease with kazoo
//
// Programs that use kazoo's NonBlockingLease, or its MultiNonBlockingLease for
// several slots, can compete for the same lease. Their clocks must agree with
// the ensemble's time, which is the time that TimedLease uses. A kazoo program
// locks PATH while it examines the lease, and Try fails for as long as that
// lock is held.
//
// kazoo creates the lease's directory just before it takes that lock, so the
// empty directory could be deleted automatically between the two steps. If you
// use both zk and kazoo, prevent this by creating PATH and the directories of
// its slots beforehand, as persistent znodes.
type TimedLease struct {
	_ noCopy

	Session zk.SessionSource
	Path    string
	// Holder is the name of the holder. It must be valid UTF-8 and not empty.
	// All callers that use the same name count as the same holder.
	Holder string

	// For is how long the lease lasts, and must be positive. The end of the
	// lease is rounded up to a whole second.
	For time.Duration

	// Slots is how many holders can have the lease at the same time. Zero means
	// 1. If instances set different values, each applies its own.
	Slots int

	busy    wait.Mutex  // serializes calls to Try
	current *timedGrant // the most recently acquired lease; guarded by busy
}

// NewTimedLease returns a TimedLease on the given path for the named holder.
// The lease lasts for d after each successful [TimedLease.Try].
func NewTimedLease(src zk.SessionSource, path, holder string, d time.Duration) *TimedLease {
	return &TimedLease{Session: src, Path: path, Holder: holder, For: d}
}

const (
	leaseVersion = 1
	leaseTime    = "2006-01-02T15:04:05"

	// leaseSlack is the most that rounding and clock.DelayStart can add to the end of
	// a lease.
	leaseSlack = time.Second + clock.MaxTimeLag

	// leaseExtension is the name of a child of the lease_holder znode. A
	// renewal creates this child if the TimedLease's For field has grown beyond
	// the TTL that lease_holder was created with. A znode with a child does not
	// expire, so the child keeps lease_holder in the tree until the lease ends.
	leaseExtension = "extension"
)

// leaseRecord is the JSON data of the lease_holder znode.
type leaseRecord struct {
	Version int    `json:"version"`
	Holder  string `json:"holder"`
	End     string `json:"end"`
}

// slot is the state of one of a TimedLease's slots, as read from this member's
// copy of the tree. Each slot can have one holder.
type slot struct {
	path  string  // the path of the slot's lease_holder znode
	steps []zk.Op // guards that fail if the slot has changed since it was read
	stat  zk.Stat // the Stat of lease_holder; Czxid is 0 if that znode does not exist
	busy  bool    // the slot's directory is locked, as kazoo does while it examines the lease
	clear []zk.Op // operations that delete the slot's leaseExtension, if it has one
	leaseRecord
	end time.Time
}

// Try acquires the lease if it is free, has expired, or is held under the same
// Holder name. The lease then lasts for the duration in the For field, counted
// from now. If the local clock is ahead of the ensemble's time, the lease can
// last up to a second longer than that.
//
// If this TimedLease already holds the lease, Try renews it, and returns the
// same Held with a later end. If the lease was acquired under the same name
// elsewhere, or by an earlier process, Try takes it over with a new fencing
// token, and the previous holder loses it.
//
// Besides the context's error and the usual write errors, Try can fail in these
// ways:
//
//   - Try returns [ErrNotAcquired] if others hold the lease. Nothing has
//     changed in that case.
//   - It returns a [*DecodeError] that wraps [ErrMismatch] if the stored data
//     is not a lease record, or has an unknown version.
//
// If [zk.MaybeApplied] is true for the error, you may have acquired the lease.
// Call Try again to find out.
func (t *TimedLease) Try(ctx context.Context) (*Held, error) {
	s, err := call.Session(ctx, t.Session, "try lease", t.Path)
	switch {
	case err != nil:
		return nil, err
	case t.Holder == "" || t.For <= 0 || t.Slots < 0 || !utf8.ValidString(t.Holder):
		return nil, fault.BadArgument("try lease", t.Path,
			"a timed lease needs a UTF-8 holder name, a duration, and a slot count that is not negative")
	}
	if err := t.busy.Lock(ctx); err != nil {
		return nil, err
	}
	defer t.busy.Unlock()
	late := false // whether a renewal was written, but only after the Held had ended
	failed := func(err error) error {
		switch {
		case zk.MaybeApplied(err):
			return err
		case late:
			return fault.Uncertain("try lease", t.Path, err)
		}
		return fault.PreferContextError(ctx, err)
	}
	// timestamp is the ensemble's time according to a write made during this
	// call, or zero if there has been no such write. Prefer it to s.Now, which
	// may be ahead of the ensemble's time (see fetchTime).
	var timestamp time.Time
	pacer := wait.NewPacer()
	for current := false; ; {
		now := timestamp
		if now.IsZero() {
			now = s.Now()
		}
		best, err := t.choose(ctx, s, now)
		if err != nil {
			return nil, failed(err)
		}
		if best == nil {
			if current {
				return nil, ErrNotAcquired
			}
			if err := s.Sync(ctx); err != nil { // this member may lag, so catch up before giving up
				return nil, failed(err)
			}
			current = true
			continue
		}
		var h *Held
		if best.stat.Czxid != 0 && best.Holder != t.Holder && timestamp.IsZero() {
			timestamp, err = best.fetchTime(ctx, s)
		} else {
			h, err = t.get(ctx, s, best)
			late = late || h == nil && err == nil
		}
		if cas.IsConflict(err) {
			current = true // this member has applied the rejected write, so it is up to date
			if err := pacer.Pause(ctx); err != nil {
				return nil, failed(err)
			}
			continue
		}
		if err != nil {
			return nil, failed(err)
		}
		if h != nil {
			return h, nil
		}
	}
}

// choose returns the slot that Try should write to. It prefers a slot that is
// already held under t.Holder, and otherwise takes the first free slot. It
// returns nil if no slot is available.
func (t *TimedLease) choose(ctx context.Context, s *zk.Session, now time.Time) (best *slot, err error) {
	own := false
	for i := range max(t.Slots, 1) {
		dir := t.Path
		if t.Slots > 1 {
			dir = zkpath.Join(dir, strconv.Itoa(i))
		}
		p, err := t.readSlot(ctx, s, dir)
		if err != nil {
			return nil, err
		}
		free := p.stat.Czxid == 0 || !now.Before(p.end)
		switch {
		case p.busy:
		case t.renews(p):
			return p, nil
		case p.Holder == t.Holder && !free && !own:
			best, own = p, true
		case free && best == nil:
			best = p
		}
	}
	return best, nil
}

// renews reports whether slot p contains the still valid lease that this
// TimedLease acquired, so that writing to p is a renewal.
func (t *TimedLease) renews(p *slot) bool {
	return t.current != nil && t.current.held.Valid() && t.current.held.Path() == p.path &&
		t.current.held.Token() == zk.Token(p.stat.Czxid)
}

// readSlot reads the slot whose directory is dir, and builds the guards that
// detect later changes to it.
func (t *TimedLease) readSlot(ctx context.Context, s *zk.Session, dir string) (*slot, error) {
	p := &slot{path: zkpath.Join(dir, layout.TimedLeaseHolder)}
	names, _, err := s.Children(ctx, dir)
	if err != nil && !fault.NoNode(err) {
		return nil, err
	}
	// This guard fails if a kazoo contender arrives before the write.
	p.steps = []zk.Op{zk.OpCheckChildren(dir, zk.LessEq, len(names))}
	for _, name := range names {
		if path := zkpath.Join(dir, name); path != p.path {
			st, _, err := s.Exists(ctx, path)
			if err != nil {
				return nil, err
			}
			// Ignore a lock contender that no session owns, because it would
			// block the slot permanently.
			p.busy = p.busy || layout.Lock.Contends(name) && st.EphemeralOwner != 0
			// Also check that this child still exists. Otherwise a new
			// contender could replace it without changing the number of
			// children.
			p.steps = append(p.steps, zk.OpCheckCreated(path, zk.Token(st.Czxid)))
		}
	}
	data, st, err := s.Get(ctx, p.path)
	if fault.NoNode(err) {
		p.steps = append(p.steps, zk.OpCheckAbsent(p.path))
		return p, nil
	}
	if err != nil {
		return nil, err
	}
	p.stat = st
	if st.NumChildren > 0 {
		if p.clear, err = clearExtensionOps(ctx, s, p.path); err != nil {
			return nil, err
		}
	}
	p.steps = append(p.steps, cas.UnchangedOps(p.path, zk.Token(st.Czxid), st.Version)...)
	if err = json.Unmarshal(data, &p.leaseRecord); err == nil && p.Version != leaseVersion {
		err = fmt.Errorf("version %d", p.Version)
	}
	if err == nil {
		p.end, err = time.Parse(leaseTime, p.End)
	}
	if err != nil {
		return nil, &DecodeError{Path: p.path, Zxid: st.Mzxid, Err: fmt.Errorf("%w: %w", ErrMismatch, err)}
	}
	if end, ok := clock.RepairEnd(p.end, t.For, st.Mtime, s.Now()); ok {
		p.end = end.Add(leaseSlack) // a holder with the damaged clock relies on the lease for that much longer
	}
	return p, nil
}

// clearExtensionOps returns the operations that delete the leaseExtension child
// of the znode at holder, if that child exists.
func clearExtensionOps(ctx context.Context, s *zk.Session, holder string) ([]zk.Op, error) {
	z, err := cas.Peek(ctx, s, zkpath.Join(holder, leaseExtension))
	if z.Stat.Czxid == 0 {
		return nil, err
	}
	return cas.DeleteOps(z.Path, zk.Token(z.Stat.Czxid), zk.AnyVersion), nil
}

// fetchTime returns the ensemble's time, which it takes from the timestamp of a
// write that leaves nothing behind.
//
// Session.Now is not reliable enough to decide that another holder's lease has
// expired. During a Raft election, a member estimates the time by adding what
// its own clock has counted to the last timestamp that it received. A new
// leader whose clock is behind, however, resumes from that last timestamp.
// Session.Now is then ahead by the length of the election, and relying on it
// would end the other holder's lease early.
func (p *slot) fetchTime(ctx context.Context, s *zk.Session) (time.Time, error) {
	// These operations create a child and delete it again. The child's Ctime is
	// the ensemble's time.
	results, err := s.Txn(ctx, append(p.steps, cas.CountDeliveryOps(p.path)...)...)
	if err != nil {
		return time.Time{}, err
	}
	return results[len(results)-2].Stat.Ctime, nil
}

// get acquires or renews the lease by writing t.Holder and a new end time into
// slot p. If a renewal comes too late, so that the current Held has ended by
// the time the write succeeds, get returns nil, nil.
func (t *TimedLease) get(ctx context.Context, s *zk.Session, p *slot) (*Held, error) {
	end := clock.DelayStart(s).Add(t.For).UTC()
	if whole := end.Truncate(time.Second); whole.Before(end) {
		end = whole.Add(time.Second)
	}
	data, err := json.Marshal(leaseRecord{leaseVersion, t.Holder, end.Format(leaseTime)})
	if err != nil {
		return nil, err
	}
	renews, expires, sent := t.renews(p), false, time.Now()
	var results []zk.Result
	if renews {
		results, err = s.Txn(ctx, t.renewalOps(p, data, end.Sub(s.Now()))...)
	} else {
		steps := p.grantOps(data)
		results, expires, err = clock.TxnExpiring(ctx, s, steps, len(steps)-1, clock.TTLFor(t.For))
	}
	if err != nil {
		return nil, err
	}
	st := results[len(results)-1].Stat
	// Work out how long the lease has left by the local clock. The lease lasts
	// from st.Mtime, the write's timestamp in milliseconds, until the stored
	// end time. The write got that timestamp after we sent it, so it is safe to
	// count this duration from the moment of sending.
	//
	// Cap the duration at about t.For. If s.Now is far ahead of st.Mtime, the
	// stored end time is too late, and the znode's TTL expires before it.
	left := min(end.Sub(st.Mtime)-leaseSlack, t.For) + leaseSlack - time.Millisecond - time.Since(sent)
	if renews {
		if t.current.extend(s, st.Mzxid, end, left) {
			return t.current.held, nil
		}
		return nil, nil
	}
	holder := contend.Contender{Session: s, Path: p.path, Token: zk.Token(st.Czxid)}
	g, err := t.newTimedGrant(ctx, holder, st.Mzxid, end, left)
	if err != nil {
		return nil, err
	}
	if expires {
		g.covered = t.For
	}
	t.current = g
	return g.held, nil
}

// grantOps returns the operations that acquire the slot. The last one always
// creates a new lease_holder znode, so that the holder gets a new fencing
// token.
func (p *slot) grantOps(data []byte) []zk.Op {
	steps := slices.Concat(p.steps, p.clear)
	if p.stat.Czxid != 0 {
		steps = append(steps, zk.OpDelete(p.path, zk.AnyVersion))
	}
	return append(steps, zk.OpCreate(p.path, data, zk.Parents))
}

// renewalOps returns the operations that renew the lease in slot p. The last
// argument is the time until the renewed lease ends, and the operations keep
// the lease's znode alive for at least that long. The last operation sets the
// znode's data.
func (t *TimedLease) renewalOps(p *slot, data []byte, left time.Duration) []zk.Op {
	steps := slices.Concat(p.steps, p.clear)
	if covered := t.current.covered; covered != 0 && t.For > covered {
		extension := zk.OpCreate(zkpath.Join(p.path, leaseExtension), nil, zk.Persistent)
		// Let the extension expire only a second after the lease, because kazoo
		// cannot take over a lease whose znode has a child.
		steps = append(steps, extension.WithTTL(min(left, clock.LongestTTL)+time.Second))
	}
	return append(steps, zk.OpSet(p.path, data, zk.AnyVersion))
}
