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
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
)

// TimedLease is a lease for a fixed time, whatever happens to its holder. No
// other holder gets it before it expires, even if the instance restarts. There
// is no wait queue. For scheduled jobs, use Cron.
//
// To do something at most once per interval, such as sending an alert, give each
// attempt a new Holder, as from crypto/rand.Text. Under the holder's own name, Try
// renews the lease, and so succeeds every time.
//
// Layout, kazoo's NonBlockingLease: PATH/lease_holder, with a time to live,
// {"version":1,"holder":HOLDER,"end":TIME} with the time in UTC to the second.
// With Slots it is kazoo's MultiNonBlockingLease: PATH/0/lease_holder and so
// on. kazoo's programs take part. They lock PATH while they look, and as long
// as one does so Try fails. Their clocks have to agree with the ensemble's
// time, which counts here. PATH is a container, and is reaped once the lease
// was released, or has been over for a minute. With [zk.Config.RefuseTTL], a lease
// that is not released stays in the tree.
//
// Cost: one write to get it, to renew it and to release it, and one more if the
// lease of another holder is over. A Try without success costs one round trip
// and no write. It wakes no other process. The holder has a local watch and a
// goroutine.
//
// The Held ends by the clock. Lost is closed when the time is over, by the
// ensemble's time as this member knows it, or by the local clock since the
// lease was asked for, whichever is first. It does not depend on the session's
// lease, so a member that is partitioned keeps it to the end. As long as
// Session gives a session that is alive, the holder notices if another holder
// has taken the lease by force, under the same name, or for less time, or if a
// restore has undone it or its renewal.
//
// If a holder is paused beyond the end, it keeps working until it checks. So
// write to the tree through [Held.Fenced], and send [Held.Token] with everything
// else. [Held.Release] needs a live session too. Without one it fails, and others
// wait until the lease is over. Do not use Revoke on it.
type TimedLease struct {
	_ noCopy

	Session zk.SessionSource
	Path    string
	// Holder names the holder, in UTF-8, and is not empty. All users of one
	// name count as the same holder.
	Holder string
	For    time.Duration // how long, more than 0; rounded up to a second of the clock
	Slots  int           // the number of holders at a time; 0 means 1. Each instance follows its own

	busy    wait.Mutex  // held while a call is in progress
	current *timedGrant // the last grant; guarded by busy
}

// NewTimedLease returns a lease on path that lasts for d after each successful
// [TimedLease.Try].
func NewTimedLease(s zk.SessionSource, path, holder string, d time.Duration) *TimedLease {
	return &TimedLease{Session: s, Path: path, Holder: holder, For: d}
}

const (
	leaseVersion = 1
	leaseTime    = "2006-01-02T15:04:05"

	// leaseExtension is a child of lease_holder. It keeps that from expiring if For
	// has grown beyond its time to live.
	leaseExtension = "extension"
)

// leaseRecord is what lease_holder holds.
type leaseRecord struct {
	Version int    `json:"version"`
	Holder  string `json:"holder"`
	End     string `json:"end"`
}

// slot is a place for one holder, as this member sees it.
type slot struct {
	path  string  // of lease_holder
	steps []zk.Op // fail if the slot has changed since it was read
	stat  zk.Stat // of lease_holder; Czxid is 0 where there is none
	busy  bool    // a kazoo program holds the slot's lock
	clear []zk.Op // delete its leaseExtension, if it has one
	leaseRecord
	end time.Time
}

// Try gets the lease if it is free, if its time is over, or if the holder is
// the same. It then lasts for For from now on, or up to a second longer if the
// local clock is fast. If this TimedLease has it
// already, Try renews it, and returns the same Held with a later end. If the
// lease was obtained under the same name elsewhere, or by an earlier process,
// Try takes it over with a new token, and the other one loses it.
//
// If others have the lease, the error is [ErrNotAcquired], and nothing has
// changed. It is a [*DecodeError] that wraps [ErrMismatch] if the stored data does
// not have this layout, or has an unknown version. Other errors are ctx's, and
// those of a write. If [zk.MaybeApplied] is true, you may have got the lease:
// call Try again to find out.
func (t *TimedLease) Try(ctx context.Context) (*Held, error) {
	s, err := session(ctx, t.Session, "try lease", t.Path)
	switch {
	case err != nil:
		return nil, err
	case t.Holder == "" || t.For <= 0 || t.Slots < 0 || !utf8.ValidString(t.Holder):
		return nil, badArgument("try lease", t.Path,
			"a timed lease needs a UTF-8 holder name, a duration, and a slot count that is not negative")
	}
	if err := t.busy.Lock(ctx); err != nil {
		return nil, err
	}
	defer t.busy.Unlock()
	late := false // a renewal succeeded, but only after the grant had ended
	failed := func(err error) error {
		switch {
		case zk.MaybeApplied(err):
			return err
		case late:
			return uncertain(t.Path, err)
		}
		return preferContextError(ctx, err)
	}
	// timestamp is the time of a write during this call, or zero before one. It
	// is preferred to s.Now, which may be ahead of the ensemble's time.
	var timestamp time.Time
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
			if err := s.Sync(ctx); err != nil { // this member may be stale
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
		if isConflict(err) {
			current = true // the rejected write was applied here, so this member is current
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

// choose returns the slot to try for: our own, or else the first free one. It
// returns nil if there is none.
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

// renews reports whether a slot has the lease that this TimedLease got.
func (t *TimedLease) renews(p *slot) bool {
	return t.current != nil && t.current.held.Valid() && t.current.held.Path() == p.path &&
		t.current.held.Token() == zk.Token(p.stat.Czxid)
}

// readSlot reads a slot.
func (t *TimedLease) readSlot(ctx context.Context, s *zk.Session, dir string) (*slot, error) {
	p := &slot{path: zkpath.Join(dir, layout.TimedLeaseHolder)}
	names, _, err := s.Children(ctx, dir)
	if err != nil && !noNode(err) {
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
			// A contender without a session would block the slot permanently.
			p.busy = p.busy || layout.Lock.Contends(name) && st.EphemeralOwner != 0
			// The count alone would miss a contender that takes this one's place.
			p.steps = append(p.steps, zk.OpCheckCreated(path, zk.Token(st.Czxid)))
		}
	}
	data, st, err := s.Get(ctx, p.path)
	if noNode(err) {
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
	p.steps = append(p.steps, unchangedOps(p.path, zk.Token(st.Czxid), st.Version)...)
	if err = json.Unmarshal(data, &p.leaseRecord); err == nil && p.Version != leaseVersion {
		err = fmt.Errorf("version %d", p.Version)
	}
	if err == nil {
		p.end, err = time.Parse(leaseTime, p.End)
	}
	if err != nil {
		return nil, &DecodeError{Path: p.path, Zxid: st.Mzxid, Err: fmt.Errorf("%w: %w", ErrMismatch, err)}
	}
	return p, nil
}

// clearExtensionOps returns the operations that delete the leaseExtension of
// holder, if there is one.
func clearExtensionOps(ctx context.Context, s *zk.Session, holder string) ([]zk.Op, error) {
	z, err := peek(ctx, s, zkpath.Join(holder, leaseExtension))
	if z.Stat.Czxid == 0 {
		return nil, err
	}
	return deleteOps(z.Path, zk.Token(z.Stat.Czxid), zk.AnyVersion), nil
}

// fetchTime learns the ensemble's time from the timestamp of a write that
// leaves nothing behind. Session.Now is not enough: a member extrapolates the
// last timestamp by its own clock, while a new leader whose clock is behind
// resumes from that timestamp. Now is then ahead by the length of the election,
// and would end another holder's lease early.
func (p *slot) fetchTime(ctx context.Context, s *zk.Session) (time.Time, error) {
	// These operations create and delete a child, whose Ctime is the answer.
	results, err := s.Txn(ctx, append(p.steps, countDeliveryOps(p.path)...)...)
	if err != nil {
		return time.Time{}, err
	}
	return results[len(results)-2].Stat.Ctime, nil
}

// get writes our name into a slot. It returns nil, nil if the lease was renewed
// too late.
func (t *TimedLease) get(ctx context.Context, s *zk.Session, p *slot) (*Held, error) {
	end := delayStart(s).Add(t.For).UTC()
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
		results, expires, err = txnExpiring(ctx, s, steps, len(steps)-1, ttlFor(t.For))
	}
	if err != nil {
		return nil, err
	}
	st := results[len(results)-1].Stat
	// The ensemble's time was st.Mtime at some moment after sent, to the millisecond.
	// If s.Now is far ahead of that, the znode expires before end.
	const slack = time.Second + maxTimeLag // what rounding and delayStart can add
	left := min(end.Sub(st.Mtime)-slack, t.For) + slack - time.Millisecond - time.Since(sent)
	if renews {
		if t.current.extend(s, st.Mzxid, end, left) {
			return t.current.held, nil
		}
		return nil, nil
	}
	g, err := t.newTimedGrant(ctx, contender{s: s, path: p.path, token: zk.Token(st.Czxid)}, st.Mzxid, end, left)
	if err != nil {
		return nil, err
	}
	if expires {
		g.covered = t.For
	}
	t.current = g
	return g.held, nil
}

// grantOps ends with the create of a new znode, so that the token is a new one.
func (p *slot) grantOps(data []byte) []zk.Op {
	steps := slices.Concat(p.steps, p.clear)
	if p.stat.Czxid != 0 {
		steps = append(steps, zk.OpDelete(p.path, zk.AnyVersion))
	}
	return append(steps, zk.OpCreate(p.path, data, zk.Parents))
}

// renewalOps ends with the set of our znode, which then lasts for left at least.
func (t *TimedLease) renewalOps(p *slot, data []byte, left time.Duration) []zk.Op {
	steps := slices.Concat(p.steps, p.clear)
	if covered := t.current.covered; covered != 0 && t.For > covered {
		extension := zk.OpCreate(zkpath.Join(p.path, leaseExtension), nil, zk.Persistent)
		// The extension outlasts the lease by only a second, because kazoo
		// cannot take a lease that has a child.
		steps = append(steps, extension.WithTTL(min(left, longestTTL)+time.Second))
	}
	return append(steps, zk.OpSet(p.path, data, zk.AnyVersion))
}
