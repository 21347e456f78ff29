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

// ShardedQueue spreads jobs over several queues, its shards. It is needed only to
// share PATH with Curator's QueueSharder. A Queue does not get slower with its
// backlog, so there is no other reason for shards.
//
// Jobs of one shard are received in the order in which they were put, and those
// of different shards in any order. As with Queue, one consumer receives a
// message, [Message.Ack] removes it, and a consumer that dies loses its claims.
// [Message.Nack] with a delay is refused with [zk.ErrBadArguments].
//
// Layout: PATH/queue-UUID for each shard, persistent, with the entries of a
// Queue of layout Curator. Their claims are in PATH-locks/queue-UUID, because
// QueueSharder takes every child of PATH for a shard. Its QueueAllocator has to
// use that as lockPath. Other children of PATH are ignored.
//
// Put looks at two shards and takes the one with fewer entries. If that one has
// Threshold entries, it takes the shard with the fewest of all. If that is full
// too, it adds a shard, until there are MaxShards. It does so in a transaction
// with a guard that no other producer has added one meanwhile, so no leader is
// needed. If a QueueSharder shares PATH, its leader adds shards too, and may go
// beyond MaxShards. Shards stay when they are empty.
//
// Cost: one write to put, and one more to add a shard; two to receive and
// acknowledge, and two more for the first claim in a shard, which is refused
// before the directory for it is made. Receiving looks at the shards one after
// another, on this member. Share one ShardedQueue among the consumers of a
// process: while they are idle, one of them has two watches for all, and a new
// job wakes one goroutine on each member.
type ShardedQueue[T any] struct {
	_ noCopy

	Session   zk.SessionSource
	Path      string
	Codec     Codec[T] // default JSON
	Threshold int      // entries in a shard before another is added; default 10,000
	MaxShards int      // default 10

	idle idleConsumers // the consumers that wait

	mu     sync.Mutex           // guards the field below
	shards map[string]*Queue[T] // by name
}

const (
	defaultThreshold = 10_000
	defaultShards    = 10
)

// NewShardedQueue returns a sharded queue at path.
func NewShardedQueue[T any](s zk.SessionSource, path string) *ShardedQueue[T] {
	return &ShardedQueue[T]{Session: s, Path: path}
}

// onSession checks the options, and calls fn with a live session.
func (q *ShardedQueue[T]) onSession(ctx context.Context, op string, fn func(s *zk.Session) error) error {
	if min(q.Threshold, q.MaxShards) < 0 {
		return badArgument(op, q.Path, "a negative Threshold or MaxShards")
	}
	return onSession(ctx, q.Session, op, q.Path, fn)
}

func (q *ShardedQueue[T]) locks() string { return q.Path + layout.CuratorClaimsSuffix }

// Put puts a job at the end of a shard. Errors: the codec's, ctx's, and those
// of every write. [zk.MaybeApplied] tells you whether the job may be in the
// queue.
func (q *ShardedQueue[T]) Put(ctx context.Context, item T) error {
	return q.onShard(ctx, func(shard *Queue[T]) error { return shard.Put(ctx, item) })
}

// Enqueue is [Queue.Enqueue] for one of the shards. A key deduplicates across all
// shards. The options other than Key and Window are [zk.ErrBadArguments].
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

// onShard calls put with the shard that is to get a new job.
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
			// A shard was removed or added. This member has now applied that, so choose again.
		}
	})
}

// choose returns the shard to put a job into. The error is zk.ErrGuard if
// another client has changed the shards.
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

// list returns the shards as this member has them, and how many children the
// directory has.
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

// named returns the shard with a name. It returns the same Queue each time,
// because that knows what its consumers are about to claim.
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

// Receive waits for a job in any of the shards, and claims it. Errors: ctx's;
// that of a [*zk.Session] if it ends; [*DecodeError] for an entry that cannot be
// decoded, which is reported once and then skipped; and those of every write.
// After an error no claim is left.
func (q *ShardedQueue[T]) Receive(ctx context.Context) (*Message[T], error) {
	return q.receive(ctx, loneConsumer(forReceive))
}

// Work is [Queue.Work] for all shards. [Queue.Redrive] returns a dead letter to the
// shard that it came from.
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
				return repeatable(endOfWait(ctx, s, err)) // a claim ends with its session, so a retry is safe
			}
		}
		return nil
	})
	return m, err
}

// pick finds and marks an entry that is free in one of the shards, beginning
// with any. The shard is nil if there is none.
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
