// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// RunNow makes delayed jobs due, and returns how many. Each keeps its attempts,
// last error, ACL, priority, id and order key, and gets a new [Job.Name]. Like any job
// that has just become due, it waits for those before it, and for the end of a pause.
//
// status is [JobRetrying], [JobScheduled], or [JobDelayed] for both. names are those of
// Job.Name. Without names it takes every job that has the status when it starts.
// Then it reads all jobs once, and many share a write. A named job with another
// status stays as it is. No job is lost or duplicated, even if RunNow is called
// twice at once.
//
// An empty list counts as no names. So check the length of a selection first.
//
// Errors: [zk.ErrBadArguments] for another status, or in layout Curator, which has no
// delays; [zk.ErrNoNode] if a named job is not in the queue, after the others were
// made due; and those of every write, which stop it. Jobs that were made due stay so,
// and more may be if [zk.MaybeApplied] is true.
func (q *Queue[T]) RunNow(ctx context.Context, status JobStatus, names ...string) (int, error) {
	const op = "run now"
	s, err := q.session(ctx, op)
	switch {
	case err != nil:
		return 0, err
	case !status.delayed():
		return 0, badArgument(op, q.Path, "the status is delayed, scheduled or retrying")
	case !q.names().hasDelays():
		return 0, badArgument(op, q.Path, "layout Curator does not support delays: use CuratorDelay")
	}
	named, err := parseJobNames(q.names(), op, q.Path, names)
	if err != nil {
		return 0, err
	}
	b := &bulkChange{q: q.store(), s: s, op: op, status: status}
	// The history is not read, so it stays as it is.
	b.read = func(ctx context.Context, _ entry, z *storedEntry) (err error) {
		z.acl, err = readJobACL(ctx, s, z.Path)
		return err
	}
	b.ops = func(e entry, z storedEntry) []zk.Op {
		// The layout has delays, and e's name has held the rest.
		prefix, _ := b.q.names.prefix(placement{prio: e.prio, due: b.now, id: e.id}, b.now)
		return b.q.delayOps(e, z, prefix, carryOver{deliveries: deliveriesOf(z.Stat), attempts: attemptsOf(z.Stat)})
	}
	b.alone = func(ctx context.Context, e entry, z storedEntry) error {
		_, err := s.Txn(ctx, b.guardedOps(e, z)...)
		if z.acl.fallBack(err) {
			_, err = s.Txn(ctx, b.guardedOps(e, z)...)
		}
		if errors.Is(err, zk.ErrGuard) || noNode(err) { // it has been claimed, renamed or removed
			return errNoJob
		}
		return err
	}
	return b.run(ctx, named)
}

// Purge deletes every job that has a status when it starts, and returns how many.
// The status is [JobFailed] for dead letters, [JobWaiting], [JobDelayed], [JobRetrying]
// or [JobScheduled]. Running jobs stay, and workers may start some more meanwhile
// unless the queue is paused. It reads all jobs once, and many share a write.
//
// For JobFailed, call it on the dead-letter queue. The queue in which the jobs
// have failed has none, and returns 0.
//
// It stops at the first error. Deleted jobs are gone, and more may be if
// [zk.MaybeApplied] is true. Errors: [zk.ErrBadArguments] for another status, and
// those of every write.
func (q *Queue[T]) Purge(ctx context.Context, status JobStatus) (int, error) {
	const op = "purge"
	s, err := q.session(ctx, op)
	if err != nil {
		return 0, err
	}
	if status != JobFailed && status != JobWaiting && !status.delayed() {
		return 0, badArgument(op, q.Path, "the status is waiting, delayed, scheduled, retrying or failed")
	}
	b := &bulkChange{q: q.store(), s: s, op: op, status: status}
	b.read = func(ctx context.Context, e entry, z *storedEntry) (err error) {
		z.history, err = b.q.readHistory(ctx, s, e, z.Stat, 0)
		return err
	}
	b.ops = func(_ entry, z storedEntry) []zk.Op {
		return z.endOps(z.Stat.Version, outcome{Status: JobCanceled, Attempts: attemptsOf(z.Stat)})
	}
	b.alone = func(ctx context.Context, e entry, listed storedEntry) error {
		return b.q.removeEntry(ctx, s, op, e, func(z storedEntry, removal []zk.Op) error {
			if z.Stat.Czxid != listed.Stat.Czxid { // a later job has got its name
				return errNoJob
			}
			_, err := s.Txn(ctx, removal...)
			return err
		})
	}
	return b.run(ctx, nil)
}

// A bulkChange writes once it has collected this much. That is well within the
// default limits of a transaction.
const (
	maxBulkOps   = 512
	maxBulkBytes = 128 << 10
)

// bulkChange changes the unclaimed jobs that have a status, many in one
// transaction. Jobs that Curator has put into one entry change together.
type bulkChange struct {
	q      queueStore
	s      *zk.Session
	op     string
	status JobStatus

	// read adds to an entry what ops needs.
	read func(context.Context, entry, *storedEntry) error
	// ops returns the operations that change an entry. If their transaction is
	// refused, alone changes each of its entries. It returns errNoJob or
	// ErrNotAcquired for one that is out of reach.
	ops   func(entry, storedEntry) []zk.Op
	alone func(context.Context, entry, storedEntry) error

	now     time.Time
	missing error         // for the first named job that is not there
	unread  []listedEntry // they have only their Znode
	batch   []listedEntry
	steps   []zk.Op // of batch
	bytes   int     // of batch
	changed int
}

type listedEntry struct {
	e entry
	z storedEntry
}

// run changes the named jobs, or all if there are none, and returns how many.
func (b *bulkChange) run(ctx context.Context, named []entry) (int, error) {
	dir, _, err := b.s.Exists(ctx, b.q.entries(), zk.Linearizable)
	if err != nil {
		return 0, preferContextError(ctx, err)
	}
	b.now = b.s.Now()
	if len(named) > 0 {
		err = b.addNamed(ctx, named)
	} else {
		err = b.addAll(ctx, dir.Pzxid)
	}
	if err == nil {
		err = b.load(ctx)
	}
	if err == nil {
		err = b.flush(ctx)
	}
	return b.changed, cmp.Or(err, b.missing)
}

func (b *bulkChange) addNamed(ctx context.Context, named []entry) error {
	seen := map[string]bool{}
	for _, e := range named {
		if seen[e.name] {
			continue
		}
		seen[e.name] = true
		z, err := peek(ctx, b.s, b.q.entryPath(e))
		switch {
		case err != nil:
			return preferContextError(ctx, err)
		case z.Stat.Czxid == 0:
			b.missing = cmp.Or(b.missing, noJob(b.op, z.Path))
			continue
		}
		if err := b.add(ctx, e, z); err != nil {
			return err
		}
	}
	return nil
}

// addAll passes over entries that were created after newest, so that it ends
// although jobs keep coming, or keep failing.
func (b *bulkChange) addAll(ctx context.Context, newest zk.Zxid) (err error) {
	listed := forEachSequential(ctx, b.s, b.q.entries(), func(z zk.Znode) bool {
		if e, ok := b.q.names.parse(zkpath.Base(z.Path)); ok && z.Stat.Czxid <= newest {
			err = b.add(ctx, e, z)
		}
		return err == nil
	})
	return cmp.Or(err, preferContextError(ctx, listed))
}

// add takes an entry if it may have the status.
func (b *bulkChange) add(ctx context.Context, e entry, read zk.Znode) error {
	if !b.q.mayHave(e, b.status, b.now) || !b.status.allows(attemptsOf(read.Stat)) {
		return nil
	}
	b.unread = append(b.unread, listedEntry{e, storedEntry{Znode: read}})
	if len(b.unread) < maxReadTogether {
		return nil
	}
	return b.load(ctx)
}

// load reads the unread entries, and puts those with the status into the batch.
func (b *bulkChange) load(ctx context.Context) error {
	list, errs := b.unread, make([]error, len(b.unread))
	b.unread = nil
	readEach(b.s, list, func(i int, l listedEntry) {
		if list[i].z, errs[i] = b.q.loadFrom(ctx, b.s, l.e, l.z.Znode); errs[i] == nil {
			errs[i] = b.read(ctx, l.e, &list[i].z)
		}
	})
	for i, l := range list {
		err := errs[i]
		switch {
		case noNode(err):
			continue
		case err == nil && (l.z.failure != "") == (b.status == JobFailed):
			err = b.addLoaded(ctx, l.e, l.z)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (b *bulkChange) addLoaded(ctx context.Context, e entry, z storedEntry) error {
	z.rest = nil
	b.batch = append(b.batch, listedEntry{e, z})
	b.steps = append(b.steps, b.guardedOps(e, z)...)
	b.bytes += len(z.Path) + len(z.Data)
	if len(b.steps) < maxBulkOps && b.bytes < maxBulkBytes {
		return nil
	}
	return b.flush(ctx)
}

func (b *bulkChange) guardedOps(e entry, z storedEntry) []zk.Op {
	return slices.Insert(b.ops(e, z), 0, zk.OpCheckAbsent(b.q.claimPath(e)))
}

// flush writes the batch.
func (b *bulkChange) flush(ctx context.Context) error {
	batch, steps := b.batch, b.steps
	b.batch, b.steps, b.bytes = nil, nil, 0
	if len(batch) == 0 {
		return nil
	}
	_, refused := b.s.Txn(ctx, steps...)
	if zk.MaybeApplied(refused) {
		return refused
	}
	// One claim refuses the whole batch. The single changes go out together, or
	// they would stay behind the workers.
	errs := make([]error, len(batch))
	if refused != nil {
		var all sync.WaitGroup
		for i, l := range batch {
			all.Go(func() { errs[i] = b.alone(ctx, l.e, l.z) })
		}
		all.Wait()
	}
	var failure error
	for i, err := range errs {
		switch {
		case err == nil:
			b.changed += len(batch[i].z.items)
		case outOfReach(err):
		case failure == nil || zk.MaybeApplied(err):
			failure = err
		}
	}
	return failure
}
