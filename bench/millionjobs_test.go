// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/metrics"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
)

const (
	millionFanOut = 1000 // znodes in each directory
	writesPerLock = 10   // in the steady load

	// locksPerProcess is how many locks a process uses in turn. There are enough
	// that a lock has been released long before it is used again.
	locksPerProcess = 300
)

func millionDirectory(d int) string { return fmt.Sprintf("/t/d%03d", d) }

// millionPath returns the path of the ith znode. The multiplication scrambles
// the names, so that no system benefits from creating them in ascending order.
func millionPath(i int) string {
	return fmt.Sprintf("%s/customer-%08x", millionDirectory(i/millionFanOut), uint32(i)*2654435761)
}

// lockPrefix returns the prefix of the locks that belong to the ith process.
func lockPrefix(i int) string { return fmt.Sprintf("/locks/%d-", i) }

func (j job) directories() int { return (j.Znodes + millionFanOut - 1) / millionFanOut }

// serveMillion runs one of the jobs of BenchmarkMillion in a new session, and
// prints the job's result as one line of JSON.
func (j job) serveMillion(p place) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	opened, err := p.connect(ctx, j.Addr)
	if err != nil {
		return err
	}
	defer opened.close()
	s := opened.(localReader)
	var result any
	switch j.Op {
	case "populate":
		err = j.populate(s)
	case "steady":
		result, err = j.steady(ctx, p, s)
	case "overwrite":
		err = forEach(overwritesOf(j.Znodes), j.Callers, j.overwriter(s))
	case "touch":
		err = s.set("/t", nil)
	case "probe":
		err = opened.(reader).read(millionPath(j.Znodes-1), s)
	case "count":
		result, err = j.count(s)
	case "snapshot":
		err = p.(snapshotter).snapshot(ctx)
	case "snapshots":
		result = p.(snapshotter).snapshotMark()
	case "replace":
		err = p.(*etcd).replace(ctx, j.Path)
	case "collect":
		result = collectionSeconds()
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(result)
}

// populate creates the tree, and the parent znodes of the locks.
func (j job) populate(s localReader) error {
	const perTxn = 100 // etcd allows at most 128 operations in a transaction
	parents := []string{"/t", "/locks"}
	for d := range j.directories() {
		parents = append(parents, millionDirectory(d))
	}
	for i := range members * locksPerProcess {
		parents = append(parents, fmt.Sprint(lockPrefix(i%members), i/members))
	}
	for paths := range slices.Chunk(parents, perTxn) {
		if err := s.createAll(paths, func(string) []byte { return nil }); err != nil {
			return err
		}
	}
	// The paths are built for one transaction at a time, because a list of all
	// of them would add to the resident memory of an embedded server.
	return forEach((j.Znodes+perTxn-1)/perTxn, 8, func(txn int) error {
		var paths []string
		for i := txn * perTxn; i < min((txn+1)*perTxn, j.Znodes); i++ {
			paths = append(paths, millionPath(i))
		}
		return s.createAll(paths, j.value)
	})
}

// overwriter returns a function that overwrites a random znode of the tree.
func (j job) overwriter(s session) func(int) error {
	value := make([]byte, j.Bytes)
	return func(int) error { return s.set(millionPath(rand.N(j.Znodes)), value) }
}

// steadyLatencies holds the latency of every call of a "steady" job.
type steadyLatencies struct{ Writes, Locks []time.Duration }

// steady runs an open loop of writes, and another of locks whose paths begin
// with j.Path. The locks have a session of their own, because ZooKeeper would
// otherwise queue their reads behind the writes.
func (j job) steady(ctx context.Context, p place, writer session) (took steadyLatencies, _ error) {
	locker, err := p.connect(ctx, j.Addr)
	if err != nil {
		return took, err
	}
	defer locker.close()
	var (
		all                            sync.WaitGroup
		writeErr, lockErr, snapshotErr error
	)
	all.Go(func() { took.Writes, writeErr = j.openLoop(0, j.overwriter(writer)) })
	all.Go(func() {
		locks := job{Rate: j.Rate / writesPerLock, For: j.For, Seed: ^j.Seed}
		took.Locks, lockErr = locks.openLoop(0, func(n int) error {
			return locker.lock(fmt.Sprint(j.Path, n%locksPerProcess))()
		})
	})
	if j.SnapshotAt > 0 {
		time.Sleep(j.SnapshotAt)
		snapshotErr = p.(snapshotter).snapshot(ctx)
	}
	all.Wait()
	return took, cmp.Or(writeErr, lockErr, snapshotErr)
}

// count returns the number of znodes in the server's own copy of the tree, not
// counting the directories.
func (j job) count(s localReader) (znodes int, _ error) {
	for d := range j.directories() {
		n, err := s.countChildren(millionDirectory(d))
		if err != nil {
			return 0, err
		}
		znodes += n
	}
	return znodes, nil
}

// collectionSeconds runs a garbage collection, and returns its CPU time.
func collectionSeconds() float64 {
	runtime.GC() // the next collection then has no garbage to sweep
	sample := []metrics.Sample{{Name: "/cpu/classes/gc/total:cpu-seconds"}}
	metrics.Read(sample)
	before := sample[0].Value.Float64()
	runtime.GC()
	metrics.Read(sample)
	return sample[0].Value.Float64() - before
}

// snapshotter is a process whose embedded server can be told to take a snapshot.
// etcd keeps its keys in a database file and never writes them all at once, so
// its counterpart of a snapshot is a compaction of the keys' history.
type snapshotter interface {
	// snapshot takes a snapshot, and returns when it is complete.
	snapshot(ctx context.Context) error

	// snapshotMark returns a number that increases with every snapshot.
	snapshotMark() int64
}

func (p *member) snapshot(ctx context.Context) error {
	if err := p.m.Ready(ctx); err != nil {
		return err
	}
	return p.m.Compact(ctx)
}

func (p *member) snapshotMark() int64 { return p.m.Stats().Snapshots.Count }

// snapshot compacts the history on all servers of the cluster.
func (p *etcd) snapshot(ctx context.Context) error {
	_, err := p.c.Compact(ctx, p.server.Server.KV().Rev(), clientv3.WithCompactPhysical())
	return err
}

func (p *etcd) snapshotMark() int64 { return p.server.Server.KV().FirstRev() }

// replace removes the member with the given peer address from the cluster, and
// adds a new member at that address. etcd requires this before a server that has
// lost its data can start again.
func (p *etcd) replace(ctx context.Context, peer string) error {
	urls := []string{"http://" + peer}
	all := p.server.Server.Cluster().Members()
	i := slices.IndexFunc(all, func(m *membership.Member) bool { return slices.Equal(m.PeerURLs, urls) })
	if err := retryWhileUnhealthy(func() error {
		_, err := p.c.MemberRemove(ctx, uint64(all[i].ID))
		return err
	}); err != nil {
		return err
	}
	return retryWhileUnhealthy(func() error {
		_, err := p.c.MemberAdd(ctx, urls)
		return err
	})
}

// retryWhileUnhealthy repeats a change of etcd's membership, which etcd may
// reject until its members have been connected to each other for 5 s.
func retryWhileUnhealthy(change func() error) error {
	for {
		if err := change(); !errors.Is(err, rpctypes.ErrUnhealthy) {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
}
