// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"flag"
	"os"
	"regexp"
	"sync"
	"testing"
	"testing/synctest"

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

// source returns what the process of m gives to its recipes. That is m, or with
// -recipes.clients a client that knows only m, and is closed when m stops.
func source(ctx context.Context, m *zk.Member) zk.SessionSource {
	all, ok := ctx.Value(sourcesKey{}).(*sources)
	if !ok {
		return m
	}
	src, _ := all.byMember.LoadOrStore(m, &memberClient{sources: all, member: m, turn: make(chan struct{}, 1)})
	return src.(*memberClient)
}

type sourcesKey struct{}

// sources has the clients that source returns in one bubble.
type sources struct {
	cluster  *zktest.Cluster
	byMember sync.Map
	life     context.Context // of the test
	running  sync.WaitGroup
}

// withSources returns a context in which source returns clients.
func withSources(t *testing.T, ctx context.Context, c *zktest.Cluster) context.Context {
	life, end := context.WithCancel(context.Background())
	all := &sources{cluster: c, life: life}
	t.Cleanup(func() {
		end()
		all.running.Wait()
	})
	return context.WithValue(ctx, sourcesKey{}, all)
}

// memberClient connects when it is first asked for a session, because a test may
// make a recipe while the member is partitioned.
type memberClient struct {
	*sources
	member *zk.Member

	turn   chan struct{} // guards the field below
	remote *zk.Remote
}

func (mc *memberClient) Session(ctx context.Context) (*zk.Session, error) {
	select {
	case mc.turn <- struct{}{}:
	default:
		select {
		case mc.turn <- struct{}{}:
		case <-ctx.Done():
			return nil, &zk.Error{Op: "session", Code: zk.ErrUnavailable, Err: context.Cause(ctx)}
		}
	}
	var err error
	if mc.remote == nil {
		mc.remote, err = mc.open(ctx)
	}
	r := mc.remote
	<-mc.turn
	if err != nil {
		return nil, err
	}
	return r.Session(ctx)
}

func (mc *memberClient) open(ctx context.Context) (*zk.Remote, error) {
	life, end := context.WithCancel(mc.life)
	go func() {
		defer end()
		select {
		case <-mc.member.Done():
		case <-life.Done():
		}
	}()
	opening, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(life, cancel)()
	r, err := clientOf(opening, mc.cluster, mc.member)
	if err != nil {
		if life.Err() != nil {
			err = &zk.Error{Op: "session", Code: zk.ErrClosed}
		}
		end()
		return nil, err
	}
	mc.running.Go(func() {
		<-life.Done()
		r.Close()
	})
	return r, nil
}

// With -recipes.clients the connections of all clients keep breaking, except in
// these tests. Each key says why. A test that counts only in passing belongs not
// here, but calls holdClients.
var onSteadyClients = map[string]*regexp.Regexp{
	"it counts log entries or reads, and a move adds to both": regexp.MustCompile(
		`^Test(\w*Cost\w*|DoubleBarrierWakeups|CounterCombines|RWLockAmongManyReaders|CacheOnClientSkipsWhatIsTooDeep|` +
			`TakersStopRacing|QueueWakesOne|QueueBacklog|ConsumersOfOneQueueDoNotCollide|` +
			`DueBacklogBeforeAnIDIsScannedOnce|WaitingWriterDoesNotSpin|EnterDoesNotDisturbLeave)(/|$)`),
	"it counts round trips": regexp.MustCompile(
		`^Test(ProviderServesManyCallersDuringChanges|CacheAndLiveKeepUpOnDistantClient|LockReachesClientWithoutRoundTrip)(/|$)`),
	"it checks each read of a View or counts the runs, and a move ends the View and adds a run": regexp.MustCompile(
		`^TestAtomically(CommitsAllOrNothing|Model|ObeysPrefixAndACLs|RetriesOnlyAfterConflict)(/|$)`),
}

// movesClients reports whether t has clients whose connections keep breaking.
func movesClients(t *testing.T) bool {
	for _, tests := range onSteadyClients {
		if tests.MatchString(t.Name()) {
			return false
		}
	}
	return *onClients
}

// moving has the clusters of the running tests whose clients move.
var moving sync.Map

func startMoves(t *testing.T, c *zktest.Cluster) {
	if movesClients(t) {
		moving.Store(c, true)
		t.Cleanup(func() { moving.Delete(c) })
		c.MoveClients(true)
	}
}

// holdClients keeps the connections until moveClients, for a part of a test that
// counts, or that stages a fault. Call it on the test's own goroutine.
func holdClients(c *zktest.Cluster) {
	if _, ok := moving.Load(c); ok {
		c.MoveClients(false)
		synctest.Wait() // for a move that has begun
	}
}

func moveClients(c *zktest.Cluster) {
	if _, ok := moving.Load(c); ok {
		c.MoveClients(true)
	}
}

// A client of these tests knows only one member, and cannot attach again while
// that has no quorum. A break would then change the fault that the test has staged.
// So tests use the functions below, which hold the clients until healCluster.

func isolateMember(c *zktest.Cluster, i int) {
	holdClients(c)
	c.Isolate(i)
}

// muteMember stalls what member i sends. If only the leader missed it, another
// member would take over.
func muteMember(c *zktest.Cluster, i int) {
	holdClients(c)
	for other := range c.Len() {
		if other != i {
			c.Network().Cut(zktest.Name(i), zktest.Name(other))
		}
	}
}

func partitionMembers(c *zktest.Cluster, groups ...[]int) {
	holdClients(c)
	c.Partition(groups...)
}

func crashMember(c *zktest.Cluster, i int) error {
	left := 0
	for other := range c.Len() {
		if other != i && c.Up(other) {
			left++
		}
	}
	if 0 < left && left <= c.Len()/2 {
		holdClients(c)
	}
	return c.Crash(i)
}

func healCluster(c *zktest.Cluster) {
	c.Heal()
	moveClients(c)
}
