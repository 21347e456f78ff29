// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

// Queue passes jobs from producers to consumers, each job to one of them. Jobs
// wait in the order of their priority, then of their arrival. A job with a
// delay, such as a retry, arrives when it is due. In layout [CuratorDelay] it
// also goes after all jobs without one. Work, Receive, Take and [Queue.TryTake] all keep
// that order, also on a member that lags.
//
// Consumers may crash. Receive claims a job, other consumers then skip it, and
// [Message.Ack] removes it. If a consumer dies or loses its session, it loses its
// claims, and the jobs are received again. So Receive delivers at least once.
// Take removes a job before it returns it, so it delivers at most once.
//
// Most programs need only Enqueue and Work, which add ids, order by key, retries
// and a dead-letter queue. Job and Cancel act on one job. Jobs, Stats, [Queue.SetLimit],
// [Queue.SetPaused], [Queue.RunNow], Redrive, Delete and Purge are for operators.
//
// Layout Kazoo, the default, is that of kazoo's LockingQueue:
// PATH/entries/entry-PPP-SEQ, persistent, and for each claim PATH/taken/ with
// the same name, ephemeral. Programs that use that recipe can take part. They
// do not know delays, ids, order keys and limits, and expect the two directories to stay once they
// have seen them. Ours are containers, which go when they have been empty for a
// while. So if you share a queue with kazoo, create both beforehand as
// persistent znodes, as kazoo does.
//
// Layout Curator is that of Curator's DistributedQueue,
// DistributedPriorityQueue and DistributedIdQueue, and CuratorDelay that of its
// DistributedDelayQueue: PATH/queue-SEQ and the like, persistent, each with one
// or more jobs in Curator's frame, and for each claim PATH-locks/ with the same
// name, ephemeral. Give Curator's consumers that lockPath, because those
// without one take claimed jobs too. They look for jobs when entries come and
// go, but not when a claim goes. Items without a priority come before those
// with one. Ids and priorities follow Curator: its priorities may be negative,
// and in an id / and | become _. A Queue does not see jobs that were put in
// another layout.
//
// Deduplication keys are in PATH/keys/, and the errors of dead letters in
// PATH/errors/. In Curator's layouts they are in PATH-keys/ and PATH-errors/.
// Layout Kazoo also has PATH/ids/, PATH/outcomes/, PATH/claim-limit, a znode below
// PATH/job-history/ for each job that was retried or postponed, and an
// ephemeral in PATH/waiting/ for each call that waits for a job. An entry's data is
// always the job alone, so other consumers need none of them.
//
// A job that an ACL protects keeps it through retries, RunNow, the dead-letter queue
// and Redrive. A consumer's own [zk.Session.WithACL] or WithParentACL goes first. Only
// that protects the result and the error that [EnqueueOptions.Keep] stores. Digest
// identities are kept only with [zk.PermAdmin] in two cases: by a client of an earlier
// release's member, and for the rest of an entry in which Curator has put several jobs.
//
// Cost: in layout Kazoo the ensemble chooses the job ([zk.OpClaim]), so no cost
// grows with the backlog or with the number of consumers. A put is one write.
// Work needs one write for each job of a backlog, and two for a job that finds it
// idle or has an order key. With [Retry.Prefetch] many jobs share a write, as they
// can with [Queue.EnqueueOps]. Receive and Ack are one write each, and one more if
// Receive has to wait.
// Take is a Sync and one write; for a minute after it has lost a race it is [Queue.Receive]
// and Ack.
//
// In Curator's layouts, and until all members are upgraded, consumers race: each
// job costs a write for every process that tries to claim it, and Receive adds a
// Sync. So do consumers that may not create a waiter, and a Queue whose Receive or
// Take has to skip a job that it cannot decode. Share one Queue among the consumers
// of a process, so that they do not race each other.
type Queue[T any] struct {
	_ noCopy

	Session zk.SessionSource
	Path    string
	Codec   Codec[T] // default JSON
	// MaxItems limits the entries, claimed ones included; 0 means no limit.
	// Each put checks it. Each producer follows its own, so give all the same.
	// Enqueue follow-up jobs through a Queue without it, or a full queue cannot drain.
	MaxItems int
	Layout   Layout // default Kazoo

	space wait.Mutex // serializes the producers that find the queue full
	shard *shard     // nil unless it is part of a ShardedQueue

	// A consumer gets a job in one of two ways.
	claimer claimer      // the ensemble chooses it
	scanner queueScanner // the consumer finds it, and races the others

	sweeper historySweeper
}

// NewQueue returns a queue at path.
func NewQueue[T any](s zk.SessionSource, path string) *Queue[T] {
	return &Queue[T]{Session: s, Path: path}
}

func (q *Queue[T]) codec() Codec[T] {
	if q.Codec == nil {
		return JSON[T]{}
	}
	return q.Codec
}

// names returns the queue's layout, or nil if Layout is not one for queues.
func (q *Queue[T]) names() queueLayout {
	switch q.Layout {
	case 0, Kazoo:
		return kazooNames{}
	case Curator, CuratorDelay:
		return curatorNames{delays: q.Layout == CuratorDelay}
	}
	return nil
}

func (q *Queue[T]) store() queueStore {
	return queueStore{path: q.Path, names: q.names(), maxItems: q.MaxItems, shard: q.shard}
}

func (q *Queue[T]) checkFields(op string) error {
	if q.names() == nil {
		return badArgument(op, q.Path, fmt.Sprintf("a queue has no layout %v", q.Layout))
	}
	if q.MaxItems < 0 {
		return badArgument(op, q.Path, "a negative MaxItems")
	}
	return nil
}

// session checks the queue's fields, and returns the session for a call.
func (q *Queue[T]) session(ctx context.Context, op string) (*zk.Session, error) {
	if err := q.checkFields(op); err != nil {
		return nil, err
	}
	return session(ctx, q.Session, op, q.Path)
}

// onSession checks the queue's fields, and then calls the package's onSession.
func (q *Queue[T]) onSession(ctx context.Context, op string, fn func(s *zk.Session) error) error {
	if _, err := q.session(ctx, op); err != nil {
		return err
	}
	return onSession(ctx, q.Session, op, q.Path, fn)
}

// Len returns how many entries there are, including those that are claimed or
// not due yet, as far as this member knows. It is one local read, however many
// there are. Errors: those of every read.
func (q *Queue[T]) Len(ctx context.Context) (int, error) {
	s, err := q.session(ctx, "len")
	if err != nil {
		return 0, err
	}
	st, _, err := s.Exists(ctx, q.store().entries())
	return st.NumChildren, err
}

// Peek returns the job that would be received next, as far as this member
// knows, without receiving it. It is false if no job is free and due. Another
// consumer may have the job by the time Peek returns. It only takes local
// reads, and disregards order keys, the limit and a pause. Errors: [*DecodeError],
// as for [Queue.Receive], and those of every read.
func (q *Queue[T]) Peek(ctx context.Context) (item T, ok bool, err error) {
	s, err := q.session(ctx, "peek")
	if err != nil {
		return item, false, err
	}
	for {
		e, _, err := q.scanner.pick(ctx, s, q.store(), forPeek)
		if err != nil || e.name == "" {
			return item, false, err
		}
		item, _, err = q.read(ctx, s, e, forPeek)
		if noNode(err) {
			continue
		}
		return item, err == nil, err
	}
}

// Remove deletes the unclaimed jobs that [Queue.PutID] has added with this id, and
// returns how many there were.
//
// It is needed only for a queue that you share with Curator. Otherwise use
// [EnqueueOptions.ID] and [Queue.Cancel].
//
// Entries that were returned with a delay are looked for one by one, among all that
// are not due. It is one write for each entry, and not one for all. If it fails,
// removed entries are gone, and perhaps one more if [zk.MaybeApplied] is true. It
// finds the entries that this member knows. Errors: those of every write.
func (q *Queue[T]) Remove(ctx context.Context, id string) (removed int, err error) {
	s, err := q.session(ctx, "remove")
	if err != nil || id == "" { // entries without an id would match
		return 0, err
	}
	h := q.store().dir(s)
	found, err := h.names.withID(ctx, h, h.names.id(id))
	for _, e := range found {
		if err != nil {
			break
		}
		switch err = q.store().deleteEntry(ctx, s, "remove", e); {
		case err == nil:
			removed++
		case errors.Is(err, ErrNotAcquired) || noNode(err):
			err = nil
		}
	}
	if zk.MaybeApplied(err) {
		return removed, err
	}
	return removed, preferContextError(ctx, err)
}
