// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

const (
	leasePaths = 2                      // the second has two slots
	leaseUnit  = 250 * time.Millisecond // between two polls of a grant
)

// leaseGrant is a timed lease that was acquired or renewed, as its znode
// records it. Without a slot the outcome is unknown, and end is the latest
// possible.
type leaseGrant struct {
	lease, slot, holder string
	token               zk.Token
	zxid                zk.Zxid
	at, end             time.Time // by the ensemble's clock
	call, returned      int64
}

// refusal is a Try that was told that others have the lease.
type refusal struct {
	lease, holder  string
	call, returned int64
	at             time.Time // the ensemble's newest timestamp at the call
}

// removal is the deletion of a lease by its holder or an operator, and when it
// finished, if that is known.
type removal struct {
	slot           string
	call, returned int64
}

// leaseHistory is the history of the timed leases.
type leaseHistory struct {
	list     []leaseGrant
	refusals []refusal
	removed  map[zk.Token]removal
	valid    map[zk.Token]int64 // when Valid was last true
	guarded  map[zk.Token]int64 // the start of the last guarded transaction that succeeded
}

// check fails if a lease was granted before another had expired, or a free
// lease was refused. It judges expiry by the ensemble's timestamps. It also
// uses the holder's clock, unless a new leader's clock made the timestamps jump
// ahead.
func (x *leaseHistory) check() error {
	bySlot := map[string][]leaseGrant{}
	for _, t := range x.list {
		if t.slot != "" {
			bySlot[t.slot] = append(bySlot[t.slot], t)
		}
	}
	for _, list := range bySlot {
		slices.SortFunc(list, func(a, b leaseGrant) int { return cmp.Compare(a.zxid, b.zxid) })
		for i, b := range list {
			for k, a := range list[:i] {
				switch {
				case a.token > b.token: // HELD-S2
					return fmt.Errorf("token %d after %d: %+v %+v", b.token, a.token, b, a)
				case a.token < b.token && x.guarded[a.token] > b.returned: // HELD-S3
					return fmt.Errorf("a write under the guard of %+v after %+v", a, b)
				case a.token == b.token || k+1 < i || a.holder == b.holder || x.freed(a, b):
					continue
				}
				if b.at.Before(a.end) { // TL-S1
					return fmt.Errorf("%+v has got what others have: %+v", b, a)
				}
				// A slow call can hide a jump that is as long as the call.
				jumped := b.at.Sub(a.at) > time.Duration(b.returned-a.call)+time.Millisecond
				hidden := max(int64(b.at.Sub(a.at))-(b.call-a.returned), 0)
				if !jumped && x.valid[a.token] > b.returned+hidden { // HELD-S1
					return fmt.Errorf("%+v is valid at %v, and another one got it: %+v", a, time.Duration(x.valid[a.token]), b)
				}
			}
		}
	}
	for _, f := range x.refusals {
		busy, unknown := map[string]bool{}, 0
		for _, t := range x.list {
			gone := x.removed[t.token].returned
			switch {
			case t.lease != f.lease || t.holder == f.holder || t.call > f.returned || !t.end.After(f.at):
			case t.slot == "":
				unknown++
			case gone == 0 || gone > f.call:
				busy[t.slot] = true
			}
		}
		if len(busy)+unknown < leaseSlots(f.lease) {
			return fmt.Errorf("%+v, and only %v and %d more can be had by others", f, busy, unknown)
		}
	}
	return nil
}

// freed reports whether a may have been deleted before b was acquired. That
// includes a later, possibly shorter, lease of the same holder.
func (x *leaseHistory) freed(a, b leaseGrant) bool {
	for _, t := range x.list {
		if t.slot == "" && t.lease == a.lease && t.holder == a.holder && t.call < b.returned {
			return true
		}
	}
	for token, gone := range x.removed {
		if token >= a.token && token < b.token && gone.slot == a.slot && gone.call < b.returned {
			return true
		}
	}
	return false
}

func leasePath(n int) string { return fmt.Sprint("/lease/", n+1) }

// leaseSlots returns how many may hold a lease at a time.
func leaseSlots(lease string) int { return int(lease[len(lease)-1] - '0') }

type leaseCheck struct {
	r *run
	h *history

	mu sync.Mutex
	leaseHistory
	got    int
	newest time.Time // of the ensemble's timestamps
}

func (r *run) leasePart() part {
	c := &leaseCheck{r: r, h: newHistory(), leaseHistory: leaseHistory{removed: map[zk.Token]removal{}, valid: map[zk.Token]int64{}, guarded: map[zk.Token]int64{}}}
	return part{"TimedLease", 3, c.client, c.finish}
}

// client tries to acquire a lease, renews it, writes with its precondition, and
// releases it or lets it expire. Sometimes it takes another holder's name, as
// after a restart. Sometimes it deletes a lease, as an operator does.
func (c *leaseCheck) client(client int, random *rand.Rand) {
	for c.r.idle(random, 2500) {
		m := c.r.c.Member(random.IntN(c.r.c.Len()))
		if m == nil {
			continue
		}
		lease := leasePath(random.IntN(leasePaths))
		c.r.did("TimedLease")
		if random.IntN(8) == 0 {
			c.evict(m, lease, random)
			continue
		}
		holder := client
		if random.IntN(6) == 0 {
			holder ^= 1
		}
		l := recipes.NewTimedLease(m, lease, fmt.Sprint("holder-", holder), millis(200+random.IntN(5000)))
		l.Slots = leaseSlots(lease)
		if s, err := c.r.source(random); err == nil && random.IntN(4) == 0 {
			l.Session, m = s, cmp.Or(s.Member(), m)
		}
		var held *recipes.Held
		for more := true; more; more = random.IntN(3) > 0 && sleep(c.r.ctx, millis(random.IntN(3000))) {
			ctx, cancel := context.WithTimeout(c.r.ctx, millis(1+random.IntN(2500)))
			if h := c.try(ctx, m, l, random.IntN(3) == 0); h != nil && h != held {
				held = h
				c.r.work.Go(func() { c.follow(h, m, l) })
			}
			cancel()
			if held == nil {
				break
			}
			if random.IntN(3) == 0 {
				c.guard(held)
			}
		}
		if held != nil && random.IntN(2) == 0 {
			c.release(held)
		}
	}
}

// try acquires or renews a lease, and records the outcome. If it is dated, the
// time of the write is known.
func (c *leaseCheck) try(ctx context.Context, m *zk.Member, l *recipes.TimedLease, dated bool) *recipes.Held {
	s, err := m.Session(ctx)
	if err != nil {
		return nil
	}
	if dated {
		c.stamp(s.Set(ctx, "/fenced", nil, zk.AnyVersion))
	}
	c.mu.Lock()
	t, began := leaseGrant{lease: l.Path, holder: l.Holder, call: c.h.now()}, c.newest
	c.mu.Unlock()
	h, err := l.Try(ctx)
	if err == nil {
		t.token = h.Token()
		var now struct{ Holder, End string }
		// Only the session that has written is sure to read the write.
		data, st, missed := h.Session().Get(context.Background(), h.Path())
		if missed == nil && zk.Token(st.Czxid) == t.token && json.Unmarshal(data, &now) == nil && now.Holder == l.Holder {
			t.slot, t.zxid, t.at = h.Path(), st.Mzxid, st.Mtime
			t.end, missed = time.Parse("2006-01-02T15:04:05", now.End)
			if missed != nil {
				c.r.t.Errorf("%s: got %q, want an end that can be parsed", h.Path(), data)
			}
		}
	}
	t.returned = c.h.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case errors.Is(err, recipes.ErrNotAcquired):
		c.refusals = append(c.refusals, refusal{t.lease, t.holder, t.call, t.returned, began})
	case err == nil || zk.MaybeApplied(err):
		if t.slot == "" {
			t.end = s.Now().Add(l.For + 2*time.Second) // a second each for rounding, and for the lag of Now
		}
		c.list = append(c.list, t)
	}
	if err == nil {
		c.got++
	}
	return h
}

// stamp records the timestamp of a write.
func (c *leaseCheck) stamp(st zk.Stat, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil && st.Mtime.After(c.newest) {
		c.newest = st.Mtime
	}
}

// follow polls a grant until it has ended, and checks why.
func (c *leaseCheck) follow(h *recipes.Held, m *zk.Member, l *recipes.TimedLease) {
	for replaced := 0; ; {
		if at := c.h.now(); h.Valid() {
			c.mu.Lock()
			c.valid[h.Token()] = at
			c.mu.Unlock()
		}
		select {
		case <-h.Lost():
			c.lost(h, l.For)
			return
		case <-time.After(leaseUnit):
		}
		if s := l.Session; s != m {
			continue // the session may have ended, and then the znode is not watched
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Nanosecond)
		s, err := m.Session(ctx)
		cancel()
		if err != nil {
			replaced = 0
			continue
		}
		if st, _, err := s.Exists(context.Background(), h.Path()); err != nil || zk.Token(st.Czxid) == h.Token() {
			replaced = 0
			continue
		}
		replaced++
		if replaced > 2 && h.Valid() {
			c.r.t.Errorf("%s was deleted %v ago and the grant is still valid", h.Path(), 2*leaseUnit)
			return
		}
	}
}

// lost checks a grant that has ended. Unless it was released or deleted, it
// ends only at its expiry, whatever happens to its session and its member
// (TL-S2). If Session.Now was ahead of the timestamps, the znode names a later
// end, but the grant need not last more than a second beyond its duration.
func (c *leaseCheck) lost(h *recipes.Held, duration time.Duration) {
	now, at := h.Session().Now(), c.h.now()
	if !errors.Is(h.Err(), context.DeadlineExceeded) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range slices.Backward(c.list) {
		if t.token != h.Token() {
			continue
		}
		passed := time.Duration(at - t.call) // only the last renewal counts
		if t.slot != "" && now.Before(t.end) && passed < min(t.end.Sub(t.at), duration+time.Second)-2*time.Millisecond {
			c.r.t.Errorf("%+v is over at %v, after %v", t, now, passed)
		}
		return
	}
}

// guard writes with a grant's precondition.
func (c *leaseCheck) guard(h *recipes.Held) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	call := c.h.now()
	if _, err := h.Session().Txn(ctx, h.Guard(), zk.OpSet("/fenced", fmt.Append(nil, h.Token()), zk.AnyVersion)); err != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.guarded[h.Token()] = max(c.guarded[h.Token()], call)
}

func (c *leaseCheck) release(h *recipes.Held) {
	c.remove(h.Path(), h.Token(), func(ctx context.Context) error {
		if err := h.Release(ctx); err != nil {
			return err
		}
		if err := h.Err(); !errors.Is(err, recipes.ErrReleased) { // it has expired: the znode stays and says so
			return err
		}
		return nil
	})
	if h.Valid() { // HELD-S5
		c.r.t.Errorf("%s is valid after it was released", h.Path())
	}
}

// evict deletes a lease, as an operator does.
func (c *leaseCheck) evict(m *zk.Member, lease string, random *rand.Rand) {
	ctx, cancel := context.WithTimeout(c.r.ctx, 2*time.Second)
	defer cancel()
	s, err := m.Session(ctx)
	if err != nil {
		return
	}
	slot := path.Join(lease, "lease_holder")
	if n := leaseSlots(lease); n > 1 {
		slot = path.Join(lease, fmt.Sprint(random.IntN(n)), "lease_holder")
	}
	st, ok, err := s.Exists(ctx, slot)
	if !ok || err != nil {
		return
	}
	token := zk.Token(st.Czxid)
	c.remove(slot, token, func(ctx context.Context) error {
		_, err := s.Txn(ctx, zk.OpCheckCreated(slot, token), zk.OpDelete(slot, zk.AnyVersion))
		return err
	})
}

// remove notes when a lease is deleted.
func (c *leaseCheck) remove(slot string, token zk.Token, remove func(ctx context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	c.mu.Lock()
	gone, again := c.removed[token]
	if !again {
		gone = removal{slot: slot, call: c.h.now()}
		c.removed[token] = gone
	}
	c.mu.Unlock()
	if err := remove(ctx); err == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		gone = c.removed[token]
		if gone.returned == 0 {
			gone.returned = c.h.now()
			c.removed[token] = gone
		}
	}
}

// over waits until all leases have expired. The ensemble's time may pass a
// little slower (D19).
func (c *leaseCheck) over(ctx context.Context, s *zk.Session) error {
	var last time.Time
	c.mu.Lock()
	for _, t := range c.list {
		if t.end.After(last) {
			last = t.end
		}
	}
	c.mu.Unlock()
	for {
		st, err := s.Set(ctx, "/fenced", nil, zk.AnyVersion)
		if err != nil || !st.Mtime.Before(last) {
			return err
		}
		sleep(ctx, 100*time.Millisecond)
	}
}

// finish tries for every lease with one holder more than there are slots, when
// all earlier leases have expired.
func (c *leaseCheck) finish(ctx context.Context, s *zk.Session) error {
	if err := c.over(ctx, s); err != nil {
		return err
	}
	ids := c.r.members()
	for n := range leasePaths {
		lease := leasePath(n)
		var held []*recipes.Held
		one := func(i int) *recipes.Held {
			m := c.r.c.Member(ids[i%len(ids)])
			l := recipes.NewTimedLease(m, lease, fmt.Sprint("last-", i), time.Hour)
			l.Slots = leaseSlots(lease)
			return c.try(ctx, m, l, true)
		}
		for i := range leaseSlots(lease) {
			if h := one(i); h != nil {
				held = append(held, h)
			}
		}
		if len(held) < leaseSlots(lease) {
			return fmt.Errorf("only %d have got %s, whose time was over", len(held), lease)
		}
		if one(len(held)) != nil { // TL-S1
			return fmt.Errorf("one more has got %s", lease)
		}
		for _, h := range held {
			c.remove(h.Path(), h.Token(), h.Release)
		}
		h := one(len(held))
		if h == nil {
			return fmt.Errorf("no one acquired %s after it was released", lease)
		}
		c.remove(h.Path(), h.Token(), h.Release)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.r.t.Logf("timed leases: %d got or renewed, %d refused, %d released or evicted", c.got, len(c.refusals), len(c.removed))
	if err := c.leaseHistory.check(); err != nil {
		var b strings.Builder
		for _, t := range c.list {
			fmt.Fprintf(&b, "\n%+v", t)
		}
		c.r.t.Logf("all leases:%s\nremoved: %v", b.String(), c.removed)
		return err
	}
	return nil
}

func TestTimedLeaseChecker(t *testing.T) {
	at := func(n int64) time.Time { return time.Unix(0, n) }
	s := func(n int64) int64 { return n * int64(time.Second) }
	one := func(slot int, holder string, token zk.Token, zxid zk.Zxid, from, until int64) leaseGrant {
		return leaseGrant{"/lease/2", fmt.Sprint("/lease/2/", slot), holder, token, zxid, at(s(from)), at(s(until)), s(from) - 1, s(from) + 1}
	}
	a, b := one(0, "a", 1, 1, 1, 10), one(1, "b", 2, 2, 2, 10)
	maybe := leaseGrant{lease: "/lease/2", holder: "b", end: at(s(10)), call: s(2), returned: s(3)}
	refused := []refusal{{"/lease/2", "c", s(3), s(4), at(s(3))}}
	late := []refusal{{"/lease/2", "c", s(11), s(12), at(s(11))}}
	ahead := one(0, "c", 3, 3, 3, 20)
	ahead.at = at(s(11))
	for _, j := range []struct {
		name string
		ok   bool
		x    leaseHistory
	}{
		{"one after the other", true, leaseHistory{list: []leaseGrant{a, b, one(0, "c", 3, 3, 10, 20)}}},
		{"two in one slot", false, leaseHistory{list: []leaseGrant{a, one(0, "c", 3, 3, 9, 20)}}},
		{"two in one slot, one that was renewed", false, leaseHistory{list: []leaseGrant{a, one(0, "a", 1, 2, 5, 15), one(0, "c", 3, 3, 10, 20)}}},
		{"the same holder elsewhere", true, leaseHistory{list: []leaseGrant{a, one(0, "a", 3, 3, 9, 20)}}},
		{"released", true, leaseHistory{list: []leaseGrant{a, one(0, "c", 3, 3, 9, 20)}, removed: map[zk.Token]removal{1: {a.slot, s(3), s(4)}}}},
		{"deleted, after the same holder had got it elsewhere", true, leaseHistory{list: []leaseGrant{a, one(0, "c", 4, 4, 9, 20)}, removed: map[zk.Token]removal{3: {a.slot, s(3), 0}}}},
		{"the same holder may have got it elsewhere", true, leaseHistory{list: []leaseGrant{b, maybe, one(1, "c", 4, 4, 9, 20)}}},
		{"another one may have got it elsewhere", false, leaseHistory{list: []leaseGrant{a, maybe, one(0, "c", 4, 4, 9, 20)}}},
		{"deleted in another slot", false, leaseHistory{list: []leaseGrant{a, one(0, "c", 4, 4, 9, 20)}, removed: map[zk.Token]removal{3: {b.slot, s(3), 0}}}},
		{"released later", false, leaseHistory{list: []leaseGrant{a, one(0, "c", 3, 3, 5, 20)}, removed: map[zk.Token]removal{1: {a.slot, s(6), s(7)}}}},
		{"valid until the other has got it", true, leaseHistory{list: []leaseGrant{a, one(0, "c", 3, 3, 10, 20)}, valid: map[zk.Token]int64{1: s(10)}}},
		{"valid when another has it", false, leaseHistory{list: []leaseGrant{a, one(0, "c", 3, 3, 10, 20)}, valid: map[zk.Token]int64{1: s(11)}}},
		{"the ensemble's time jumped", true, leaseHistory{list: []leaseGrant{a, ahead}, valid: map[zk.Token]int64{1: s(5)}}},
		{"a token goes back", false, leaseHistory{list: []leaseGrant{one(0, "a", 4, 1, 1, 5), one(0, "c", 3, 3, 10, 20)}}},
		{"a write of one that is over", false, leaseHistory{list: []leaseGrant{a, one(0, "c", 3, 3, 10, 20)}, guarded: map[zk.Token]int64{1: s(11)}}},
		{"refused", true, leaseHistory{list: []leaseGrant{a, b}, refusals: refused}},
		{"refused, perhaps correctly", true, leaseHistory{list: []leaseGrant{a, maybe}, refusals: refused}},
		{"refused where there is a slot", false, leaseHistory{list: []leaseGrant{a}, refusals: refused}},
		{"refused after the time", false, leaseHistory{list: []leaseGrant{a, b}, refusals: late}},
		{"refused after a release", false, leaseHistory{list: []leaseGrant{a, b}, refusals: refused, removed: map[zk.Token]removal{2: {b.slot, s(2), s(2) + 5}}}},
	} {
		if err := j.x.check(); (err == nil) != j.ok {
			t.Errorf("%s: the checker says %v, want it to pass: %t", j.name, err, j.ok)
		}
	}
}
