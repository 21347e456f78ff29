// SPDX-License-Identifier: Apache-2.0

package recipetest

import (
	"context"
	"regexp"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/zktest"
)

// onMembersOnly has the tests that assume what holds only for a member's own
// session, and says what that is.
var onMembersOnly = map[string]*regexp.Regexp{
	"the session ends with its member, and a client's does not": regexp.MustCompile(
		`^TestBarrierEvents/waiter's_process_dies|^TestDoubleBarrierEvents/process_dies_before|` +
			`^TestLockHolderCrashes|member_closes|/the_member_dies|^TestGrantReactions/.*whole_ensemble_restarts|` +
			`^TestPresenceReactions/.*/process_(dies|ends)$`),
	"it uses only members, so this run would be the same": regexp.MustCompile(
		`^TestTimingsRecordOutcomes(/|$)`),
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
		if *OnClients && tests.MatchString(t.Name()) {
			t.Skip(why)
		}
	}
}

// EveryEvent watches a subtree for a checker that must miss nothing. For a client
// it does so on its member, because a move replaces events with an overflow.
func EveryEvent(t *testing.T, ctx context.Context, s *zk.Session, dir string) *zk.Watch {
	t.Helper()
	if s.Member() == nil {
		var err error
		s, err = MemberOf(ctx, s).Session(ctx)
		testkit.Must(t, err)
	}
	w, err := s.Watch(ctx, dir, zk.WatchSubtree)
	testkit.Must(t, err)
	return w
}

// ClusterKey finds a bubble's cluster in its context.
type ClusterKey struct{}

// NewSession opens a session on m. With -recipes.clients it belongs to a client
// that knows only m, so a fault of m hits it as it hits m's own sessions.
func NewSession(ctx context.Context, m *zk.Member, cfg zk.SessionConfig) (*zk.Session, error) {
	c, ok := ctx.Value(ClusterKey{}).(*zktest.Cluster)
	if !ok || !*OnClients {
		return m.NewSession(ctx, cfg)
	}
	r, err := ClientOf(ctx, c, m)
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

// ClientOf opens a client that knows only m.
func ClientOf(ctx context.Context, c *zktest.Cluster, m *zk.Member) (*zk.Remote, error) {
	at := 0
	for zktest.Name(at) != m.ID() {
		at++
	}
	return c.Client(ctx, "client of "+m.ID(), at)
}

// MemberOf returns the member that hosts a session, or the first one if the
// session is over.
func MemberOf(ctx context.Context, s *zk.Session) *zk.Member {
	if m := s.Member(); m != nil {
		return m
	}
	c := ctx.Value(ClusterKey{}).(*zktest.Cluster)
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

// Source returns what the process of m gives to its recipes. That is m, or with
// -recipes.clients a client that knows only m, and is closed when m stops.
func Source(ctx context.Context, m *zk.Member) zk.SessionSource {
	all, ok := ctx.Value(sourcesKey{}).(*sources)
	if !ok {
		return m
	}
	src, _ := all.byMember.LoadOrStore(m, &memberClient{sources: all, member: m, turn: make(chan struct{}, 1)})
	return src.(*memberClient)
}

type sourcesKey struct{}

// sources has the clients that Source returns in one bubble.
type sources struct {
	cluster  *zktest.Cluster
	byMember sync.Map
	life     context.Context // of the test
	running  sync.WaitGroup
}

// withSources returns a context in which Source returns clients.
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
	r, err := ClientOf(opening, mc.cluster, mc.member)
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
// here, but calls HoldClients.
var onSteadyClients = map[string]*regexp.Regexp{
	"it counts log entries or reads, and a move adds to both": regexp.MustCompile(
		`^Test(\w*Cost\w*|DoubleBarrierWakeups|CounterCombines|RWLockAmongManyReaders|` +
			`CacheOnClientSkipsWhatIsTooDeep|TakersStopRacing|QueueWakesOne|QueueBacklog|` +
			`ConsumersOfOneQueueDoNotCollide|DueBacklogBeforeAnIDIsScannedOnce|WaitingWriterDoesNotSpin|` +
			`EnterDoesNotDisturbLeave)(/|$)`),
	"it counts round trips": regexp.MustCompile(
		`^Test(ProviderServesManyCallersDuringChanges|CacheAndLiveKeepUpOnDistantClient|` +
			`LockReachesClientWithoutRoundTrip)(/|$)`),
	"it checks each read of a View or counts the runs, and a move ends the View and adds a run": regexp.MustCompile(
		`^TestAtomically(CommitsAllOrNothing|Model|ObeysPrefixAndACLs|RetriesOnlyAfterConflict)(/|$)`),
}

// MovesClients reports whether t has clients whose connections keep breaking.
func MovesClients(t *testing.T) bool {
	for _, tests := range onSteadyClients {
		if tests.MatchString(t.Name()) {
			return false
		}
	}
	return *OnClients
}

// moving has the clusters of the running tests whose clients move.
var moving sync.Map

func startMoves(t *testing.T, c *zktest.Cluster) {
	if MovesClients(t) {
		moving.Store(c, true)
		t.Cleanup(func() { moving.Delete(c) })
		c.MoveClients(true)
	}
}

// HoldClients keeps the connections until MoveClients, for a part of a test that
// counts, or that stages a fault. Call it on the test's own goroutine.
func HoldClients(c *zktest.Cluster) {
	if _, ok := moving.Load(c); ok {
		c.MoveClients(false)
		synctest.Wait() // for a move that has begun
	}
}

func MoveClients(c *zktest.Cluster) {
	if _, ok := moving.Load(c); ok {
		c.MoveClients(true)
	}
}

// A client of these tests knows only one member, and cannot attach again while
// that has no quorum. A break would then change the fault that the test has staged.
// So tests use the functions below, which hold the clients until HealCluster.

func IsolateMember(c *zktest.Cluster, i int) {
	HoldClients(c)
	c.Isolate(i)
}

// MuteMember stalls what member i sends. If only the leader missed it, another
// member would take over.
func MuteMember(c *zktest.Cluster, i int) {
	HoldClients(c)
	for other := range c.Len() {
		if other != i {
			c.Network().Cut(zktest.Name(i), zktest.Name(other))
		}
	}
}

func PartitionMembers(c *zktest.Cluster, groups ...[]int) {
	HoldClients(c)
	c.Partition(groups...)
}

func CrashMember(c *zktest.Cluster, i int) error {
	left := 0
	for other := range c.Len() {
		if other != i && c.Up(other) {
			left++
		}
	}
	if 0 < left && left <= c.Len()/2 {
		HoldClients(c)
	}
	return c.Crash(i)
}

func HealCluster(c *zktest.Cluster) {
	c.Heal()
	MoveClients(c)
}
