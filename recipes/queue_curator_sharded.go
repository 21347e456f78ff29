// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// ShardedQueue is a job queue that spreads its jobs over several queues, called
// shards. You need it only to share a path with Curator's QueueSharder.
// Otherwise use a [Queue], which does not slow down as its backlog grows.
//
//	mail := recipes.NewShardedQueue[string](m, "/app/mail")
//	err := mail.Put(ctx, "ada@example.com")
//	...
//	err = mail.Work(ctx, 8, recipes.Retry[string]{}, send)
//
// Jobs in the same shard are received in the order in which they were added,
// but there is no order between shards. As with Queue, each job is delivered to
// one consumer at a time, [Message.Ack] removes it, and a consumer that crashes
// loses its claims. Delays are not supported, so [Message.Nack] with a delay
// fails with [zk.ErrBadArguments].
//
// # Choosing a shard
//
// Put compares two shards, and adds the job to the one with fewer entries. If
// that shard already has Threshold entries, Put uses the smallest of all
// shards. If the smallest shard is full too, Put creates a new shard, unless
// there are already MaxShards. Empty shards are not deleted.
//
// Any producer may create a shard, without a leader election. The transaction
// that creates the shard checks that no other producer has just created one. If
// Curator's QueueSharder shares the path, the leader that it elects creates
// shards too, and may exceed MaxShards.
//
// # Cost
//
// Adding a job costs one write, plus one if a shard has to be created.
// Receiving a job and acknowledging it cost one write each. The first job that
// is claimed in a shard costs two extra writes: one for a claim that fails
// because the shard has no directory for claims yet, and one to create that
// directory. To find a job, a consumer checks the shards one after another in
// this member's replica.
//
// Share one ShardedQueue value among the consumers in a process. Idle consumers
// that share a value need only two watches in total, because one consumer
// watches on behalf of the others. A new job then wakes only one goroutine on
// each member.
//
// # Sharing a queue with Curator
//
// Each shard is a persistent znode PATH/queue-UUID, which holds the entries of
// a Queue in the Curator layout. ShardedQueue ignores other children of PATH.
//
// A shard's claims are in PATH-locks/queue-UUID, because QueueSharder treats
// every child of PATH as a shard. QueueSharder's QueueAllocator must use that
// path as the shard's lockPath.
type ShardedQueue[T any] struct {
	_ noCopy

	Session   zk.SessionSource
	Path      string
	Codec     Codec[T] // defaults to JSON
	Threshold int      // how many entries make a shard count as full; defaults to 10,000
	MaxShards int      // the most shards that Put creates; defaults to 10

	idle idleConsumers // the consumers that are waiting for a job

	mu     sync.Mutex           // guards the field below
	shards map[string]*Queue[T] // by name
}

const (
	defaultThreshold = 10_000
	defaultShards    = 10
)

// NewShardedQueue returns a ShardedQueue at the given path.
func NewShardedQueue[T any](s zk.SessionSource, path string) *ShardedQueue[T] {
	return &ShardedQueue[T]{Session: s, Path: path}
}

// onSession validates the queue's fields, and then calls fn with a live
// session.
func (q *ShardedQueue[T]) onSession(ctx context.Context, op string, fn func(s *zk.Session) error) error {
	if min(q.Threshold, q.MaxShards) < 0 {
		return badArgument(op, q.Path, "a negative Threshold or MaxShards")
	}
	return onSession(ctx, q.Session, op, q.Path, fn)
}

func (q *ShardedQueue[T]) locks() string { return q.Path + layout.CuratorClaimsSuffix }

// Put adds a job to the end of one of the shards.
//
// Put can return the codec's error, the context's error and the usual write
// errors. If [zk.MaybeApplied] is true for the error, the job may have been
// added anyway.
func (q *ShardedQueue[T]) Put(ctx context.Context, item T) error {
	return q.onShard(ctx, func(shard *Queue[T]) error { return shard.Put(ctx, item) })
}

// Enqueue adds a job to one of the shards, like [Queue.Enqueue]. A
// deduplication key applies across all shards. Only the Key and Window options
// are supported, and any other option fails with [zk.ErrBadArguments].
func (q *ShardedQueue[T]) Enqueue(ctx context.Context, item T, opt EnqueueOptions) (added bool, err error) {
	if opt.Delay > 0 {
		return false, badArgument("enqueue", q.Path, "a sharded queue has no delays")
	}
	if err := opt.check(q.Path, curatorNames{}); err != nil {
		return false, err
	}
	err = q.onShard(ctx, func(shard *Queue[T]) (err error) {
		added, err = shard.Enqueue(ctx, item, opt)
		return err
	})
	return added, err
}

// onShard chooses the shard for a new job, and calls put with that shard.
func (q *ShardedQueue[T]) onShard(ctx context.Context, put func(shard *Queue[T]) error) error {
	return q.onSession(ctx, "put", func(s *zk.Session) error {
		for {
			shard, err := q.choose(ctx, s)
			if err == nil {
				err = put(shard)
			}
			if !noNode(err) && !errors.Is(err, zk.ErrGuard) {
				return err
			}
			// Another client has removed or added a shard. This member has
			// applied that change by now, so choose again.
		}
	})
}

// choose returns the shard that a new job should be added to, and creates a
// shard if necessary. It fails with zk.ErrGuard if another client has changed
// the set of shards in the meantime.
func (q *ShardedQueue[T]) choose(ctx context.Context, s *zk.Session) (*Queue[T], error) {
	shards, children, err := q.list(ctx, s)
	if err != nil {
		return nil, err
	}
	rand.Shuffle(len(shards), func(i, j int) { shards[i], shards[j] = shards[j], shards[i] })
	threshold := q.Threshold
	if threshold <= 0 {
		threshold = defaultThreshold
	}
	var best *Queue[T]
	fewest := 0
	for i, shard := range shards {
		if i >= 2 && fewest < threshold {
			break
		}
		st, ok, err := s.Exists(ctx, shard.Path)
		if err != nil {
			return nil, preferContextError(ctx, err)
		}
		if ok && (best == nil || st.NumChildren < fewest) {
			best, fewest = shard, st.NumChildren
		}
	}
	limit := q.MaxShards
	if limit <= 0 {
		limit = defaultShards
	}
	if best != nil && (fewest < threshold || len(shards) >= limit) {
		return best, nil
	}
	name := curatorPrefix + newUUID()
	_, err = s.Txn(ctx, zk.OpCheckChildren(q.Path, zk.Equal, children),
		zk.OpCreate(zkpath.Join(q.Path, name), nil, zk.Persistent|zk.Parents))
	if err != nil {
		return nil, err
	}
	return q.named(name), nil
}

// list returns the shards that this member knows of. It also returns the number
// of children of the queue's znode, including children that are not shards.
func (q *ShardedQueue[T]) list(ctx context.Context, s *zk.Session) (shards []*Queue[T], children int, err error) {
	names, _, err := s.Children(ctx, q.Path)
	if err != nil && !noNode(err) {
		return nil, 0, preferContextError(ctx, err)
	}
	for _, name := range names {
		if isShardName(name) {
			shards = append(shards, q.named(name))
		}
	}
	return shards, len(names), nil
}

func isShardName(name string) bool {
	id, ok := strings.CutPrefix(name, curatorPrefix)
	return ok && layout.IsUUID(id)
}

// named returns the Queue for the shard with the given name. It returns the
// same Queue each time, because a Queue tracks which entries its consumers are
// about to claim.
func (q *ShardedQueue[T]) named(name string) *Queue[T] {
	q.mu.Lock()
	defer q.mu.Unlock()
	one := q.shards[name]
	if one == nil {
		one = &Queue[T]{
			Session: q.Session,
			Path:    zkpath.Join(q.Path, name),
			Codec:   q.Codec,
			Layout:  Curator,
			shard:   &shard{root: q.Path},
		}
		if q.shards == nil {
			q.shards = map[string]*Queue[T]{}
		}
		q.shards[name] = one
	}
	return one
}

// Receive blocks until a job is available in any shard, and claims that job. If
// Receive fails, it leaves no claim behind.
//
// Besides the usual write errors, it can return:
//
//   - The context's error.
//   - The session's error, if Session is a [*zk.Session] and that session ends.
//   - [*DecodeError] for an entry that cannot be decoded. Such an entry is
//     reported once, and skipped from then on.
func (q *ShardedQueue[T]) Receive(ctx context.Context) (*Message[T], error) {
	return q.receive(ctx, loneConsumer(forReceive))
}

// Work processes the jobs of all shards, like [Queue.Work]. If a job becomes a
// dead letter, [Queue.Redrive] moves it back to the shard that it came from.
func (q *ShardedQueue[T]) Work(
	ctx context.Context, n int, retry Retry[T], do func(ctx context.Context, m *Message[T]) error,
) error {
	s, err := session(ctx, q.Session, "work", q.Path)
	if err != nil {
		return err
	}
	w := worker[T]{src: q.Session, path: q.Path, receive: q.receive, retry: retry, do: do}
	return w.run(ctx, s, n)
}

func (q *ShardedQueue[T]) receive(ctx context.Context, by consumer) (*Message[T], error) {
	var m *Message[T]
	err := q.onSession(ctx, "receive", func(s *zk.Session) error {
		for m == nil {
			var shard *Queue[T]
			var e entry
			err := q.idle.awaitEntry(ctx, s, zk.WatchSubtree, [2]string{q.Path, q.locks()},
				func() (found bool, next time.Time, err error) {
					shard, e, err = q.pick(ctx, s, by.kind)
					return shard != nil, next, err
				})
			if err == nil {
				m, err = shard.claimMarked(ctx, s, e, by, &q.idle)
			}
			if err != nil {
				// Retrying on a new session is safe, because a claim is deleted
				// with its session.
				return repeatable(endOfWait(ctx, s, err))
			}
		}
		return nil
	})
	return m, err
}

// pick searches the shards for an available entry, starting at a random shard.
// It marks the entry so that this process's other consumers skip it. The
// returned shard is nil if no entry is available.
func (q *ShardedQueue[T]) pick(ctx context.Context, s *zk.Session, kind consumerKind) (*Queue[T], entry, error) {
	shards, _, err := q.list(ctx, s)
	if err != nil || len(shards) == 0 {
		return nil, entry{}, err
	}
	first := rand.IntN(len(shards))
	for i := range shards {
		shard := shards[(first+i)%len(shards)]
		if e, _, err := shard.scanner.pick(ctx, s, shard.store(), kind); err != nil || e.name != "" {
			return shard, e, err
		}
	}
	return nil, entry{}, nil
}
