// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
)

// Changes postpone an assignment, but by no more than these multiples of Quiet.
// Otherwise constant changes would prevent every assignment. A new list of
// shards gets more time, because it has to reach every member.
const (
	maxMemberDebounces = 3
	maxItemDebounces   = 10
)

// balancer decides when a member of a Partitioner assigns the shards, and among
// whom. Only Run's goroutine uses it.
type balancer struct {
	p      *Partitioner
	log    *slog.Logger
	roster roster
	items  *itemList

	due      *time.Timer // of the next assignment
	deadline time.Time   // due is not put off beyond it; zero if nothing has changed

	// The inputs of the last assignment.
	among []Member
	mark  string

	warned bool // the log has said that members list different shards

	twin        zk.Token    // see roster.oldestTwin
	twinStays   *time.Timer // fires once twin has lasted too long to be left over from a crash
	twinTimeout time.Duration
}

func newBalancer(p *Partitioner, s *zk.Session, items *itemList, members []Member) *balancer {
	log, quiet := s.Logger().With("path", p.Path), cmp.Or(p.Quiet, time.Second)
	b := &balancer{p: p, log: log, items: items, roster: roster{self: p.ID, quiet: quiet, log: log}}
	// A crashed member's session can last two timeouts, because a new leader
	// starts the timeouts again.
	b.twinTimeout = 2 * s.Timeout()
	b.due, b.twinStays = time.NewTimer(quiet), time.NewTimer(b.twinTimeout)
	b.twinStays.Stop()
	b.setMembers(members)
	return b
}

func (b *balancer) close() {
	b.due.Stop()
	b.twinStays.Stop()
}

func (b *balancer) setMembers(members []Member) {
	before := b.roster.candidates()
	b.roster.observe(members, time.Now())
	switch after := b.roster.candidates(); {
	case !sameMembers(before, after):
		b.debounce(maxMemberDebounces)
	case !sameMembers(b.sharing(before), b.sharing(after)):
		b.debounce(maxItemDebounces)
	}
	if twin := b.roster.oldestTwin(); twin != b.twin {
		b.twinStays.Stop()
		b.twin = twin
		if twin != 0 {
			b.twinStays.Reset(b.twinTimeout)
		}
	}
}

func (b *balancer) setItems(items *itemList) {
	b.items = items
	b.debounce(maxItemDebounces)
}

// debounce postpones the next assignment by Quiet. It also sets a deadline of
// most times Quiet from now, which later changes cannot extend.
func (b *balancer) debounce(most int) {
	quiet := b.roster.quiet
	limit := time.Now().Add(max(time.Duration(most)*quiet, quiet)) // the product may overflow
	if b.deadline.IsZero() || limit.Before(b.deadline) {
		b.deadline = limit
	}
	b.due.Reset(min(quiet, time.Until(b.deadline)))
}

// assign is called when due has fired. It returns the shards that this member
// should have, or nil if nothing has changed.
func (b *balancer) assign() map[string]bool {
	now := time.Now()
	b.deadline = time.Time{}
	b.roster.observe(b.roster.members, now)
	settled, final := b.roster.settled(now)
	if !final {
		b.due.Reset(b.roster.quiet)
	}
	among := b.sharing(settled)
	differ := len(among) < len(settled)
	if differ && !b.warned {
		b.log.Warn("members of a Partitioner were given different items: each list is shared among those who have it")
	}
	b.warned = differ
	if b.mark == b.items.mark && sameMembers(b.among, among) {
		return nil
	}
	b.among, b.mark = among, b.items.mark
	var ids []string
	for _, m := range among {
		ids = append(ids, m.ID)
	}
	assign := b.p.Assign
	if assign == nil {
		assign = Rendezvous
	}
	wants := map[string]bool{}
	for item, id := range assign(distinct(ids), slices.Clone(b.items.names)) {
		if id == b.p.ID && b.items.has(item) {
			wants[item] = true
		}
	}
	return wants
}

// sharing returns the members that have this member's shards. Members of
// earlier releases and of kazoo publish no digest, and count as sharing. So
// does this member, whose new digest may not be visible yet.
func (b *balancer) sharing(members []Member) []Member {
	return slices.DeleteFunc(slices.Clone(members), func(m Member) bool {
		data := string(m.Data)
		return m.ID != b.p.ID && data != m.ID+b.items.mark && strings.HasPrefix(data, m.ID+itemsMark)
	})
}
