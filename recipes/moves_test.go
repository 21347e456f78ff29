// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"regexp"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/zk/zk/zktest"
)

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
