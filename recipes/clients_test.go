// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"flag"
	"os"
	"regexp"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// The tests run a second time on the sessions of processes that are not
// members, and whose connections keep breaking (see movesClients):
//
//	go test ./recipes -recipes.clients
var onClients = flag.Bool("recipes.clients", false, "give the tests sessions of processes that are not members")

// onMembersOnly has the tests that assume what holds only for a member's own
// session, and says what that is.
var onMembersOnly = map[string]*regexp.Regexp{
	"the session ends with its member, and a client's does not": regexp.MustCompile(
		`^TestBarrierEvents/waiter's_process_dies|^TestDoubleBarrierEvents/process_dies_before|^TestLockHolderCrashes|` +
			`member_closes|/the_member_dies|^TestGrantReactions/.*whole_ensemble_restarts|` +
			`^TestPresenceReactions/.*/process_(dies|ends)$`),
	"it uses only members, so this run would be the same": regexp.MustCompile(
		`^Test(CookbookSnippetsRun|TimingsRecordOutcomes)(/|$)`),
	"it counts what a member does, and a client reads in pages and attaches": regexp.MustCompile(
		`^Test(AtomicallyCost|TwoPhaseCost|ElectionManyCandidates|LockManyWaiters|SemaphoreManyWaiters|RWLockWakeups|` +
			`TTLPresenceOfALeaderThatIsBehind)$`),
	"a member learns outcomes after the session has ended, and a client calls them unknown": regexp.MustCompile(
		`^TestValueIsWrittenOnceWhenReplyIsLost/the_session_`),
	"it needs Session.Listener": regexp.MustCompile(
		`^Test(CacheStaysConsistentWhenSessionEnds|PresenceOfAMovedSession|CanceledWaitCleansUpWhenThrottled)(/|$)`),
	"it depends on when the member renews a lease or sends a write": regexp.MustCompile(
		`^Test(InvalidAtDeadline|CanceledConsumerLeavesJobToOthers|BarrierEvents/waiter_is_suspended)(/|$)`),
}

func skipOnClients(t *testing.T) {
	for why, tests := range onMembersOnly {
		if *onClients && tests.MatchString(t.Name()) {
			t.Skip(why)
		}
	}
}

// graceWatches returns how many more watches than a member a client has that is
// next in the wait queue of n locks: it watches the record of each one's grace.
func graceWatches(n int64) int64 {
	if *onClients {
		return n
	}
	return 0
}

// everyEvent watches a subtree for a checker that must miss nothing. For a client
// it does so on its member, because a move replaces events with an overflow.
func everyEvent(t *testing.T, ctx context.Context, s *zk.Session, dir string) *zk.Watch {
	t.Helper()
	if s.Member() == nil {
		var err error
		s, err = memberOf(ctx, s).Session(ctx)
		must(t, err)
	}
	w, err := s.Watch(ctx, dir, zk.WatchSubtree)
	must(t, err)
	return w
}

// clusterKey finds a bubble's cluster in its context.
type clusterKey struct{}

// newSession opens a session on m. With -recipes.clients it belongs to a client
// that knows only m, so a fault of m hits it as it hits m's own sessions.
func newSession(ctx context.Context, m *zk.Member, cfg zk.SessionConfig) (*zk.Session, error) {
	c, ok := ctx.Value(clusterKey{}).(*zktest.Cluster)
	if !ok || !*onClients {
		return m.NewSession(ctx, cfg)
	}
	r, err := clientOf(ctx, c, m)
	if err != nil {
		return nil, err
	}
	shared, err := r.Session(ctx)
	if err == nil {
		err = shared.Close()
	}
	if err != nil {
		return nil, err
	}
	return r.NewSession(ctx, cfg)
}

// clientOf opens a client that knows only m.
func clientOf(ctx context.Context, c *zktest.Cluster, m *zk.Member) (*zk.Remote, error) {
	at := 0
	for zktest.Name(at) != m.ID() {
		at++
	}
	return c.Client(ctx, "client of "+m.ID(), at)
}

// memberOf returns the member that hosts a session, or the first one if the
// session is over.
func memberOf(ctx context.Context, s *zk.Session) *zk.Member {
	if m := s.Member(); m != nil {
		return m
	}
	c := ctx.Value(clusterKey{}).(*zktest.Cluster)
	for i := range c.Len() {
		list, _ := c.Member(i).Sessions(ctx)
		for _, info := range list {
			if info.ID == s.ID() && info.Member == zktest.Name(i) {
				return c.Member(i)
			}
		}
	}
	return c.Member(0)
}

// hostName returns what the default data of a session's znodes begins with.
func hostName(s *zk.Session) string {
	if m := s.Member(); m != nil {
		return m.ID()
	}
	name, _ := os.Hostname()
	return name
}
