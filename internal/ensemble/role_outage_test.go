// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/util/measure"
	"github.com/zk/zk/transport/memnet"
)

// An outage lasts from the loss of a leader until the next epoch is applied.
// Its phases are measured separately.
func TestOutagesAreMeasured(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		read := func(m *member) (e struct {
			since                              time.Time
			losses                             int64
			election, catchUp, outage, leading measure.Summary[time.Duration]
		}) {
			m.stats.Elections.Read(func(since time.Time, losses int64, election, catchUp, outage, leading measure.Summary[time.Duration]) {
				e.since, e.losses, e.election, e.catchUp, e.outage, e.leading = since, losses, election, catchUp, outage, leading
			})
			return e
		}
		synctest.Wait() // the role is published concurrently with the epoch
		began := read(b)
		if began.losses != 1 || began.outage.Count != 1 || read(a).leading.Count != 1 || read(a).since.IsZero() || !began.since.IsZero() {
			t.Errorf("at the start: %+v, the leader %+v; want one loss and one outage, and one leadership, on the leader alone", began, read(a))
		}
		time.Sleep(time.Minute)
		network.Isolate("a")
		if err := errors.Join(b.write(ctx, "/x"), c.Reads.Barrier(ctx)); err != nil { // both have applied the epoch
			t.Fatal(err)
		}
		lost := time.Now()
		synctest.Wait()
		for _, m := range []*member{b, c} {
			e := read(m)
			leads := m.Roles.Role().Role == RoleLeader
			if e.losses != 2 || e.outage.Count != 2 || e.outage.Max > 5*time.Second || (e.leading.Count != 0) != leads || e.catchUp.Count != 2-e.leading.Count || e.since.IsZero() == leads {
				t.Errorf("%s, leading %t: %+v; want 2 losses and 2 outages of at most 5s, counted by role", m.cfg.ID, leads, e)
			}
		}
		for role, changed := a.Roles.Watch(); role.Leader != ""; role, changed = a.Roles.Watch() {
			<-changed // its lease can end a moment after the election
		}
		time.Sleep(10 * time.Second)
		network.Heal()
		time.Sleep(10 * time.Second)
		if e := read(a); e.losses != 2 || e.outage.Max < 10*time.Second || e.outage.Max > time.Since(lost)+5*time.Second || e.leading.Count != 1 || !e.since.IsZero() {
			t.Errorf("the partitioned member: %+v; want 2 losses, an outage of at least 10s, and one leadership that is over", e)
		}
	})
}
