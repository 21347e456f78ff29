// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// hookedCodec lets a test act between the read and the write of a race.
type hookedCodec struct {
	recipes.JSON[int]
	onDecode func()
}

func (c hookedCodec) Decode(data []byte) (int, error) {
	c.onDecode()
	return c.JSON.Decode(data)
}

// Q-S4: the consumer's member has not yet heard of the urgent job.
func TestAllConsumersKeepTheOrderOnAMemberThatLags(t *testing.T) {
	ways := map[string]func(*intQueue, context.Context) (int, error){
		"Take": (*intQueue).Take,
		"TryTake": func(q *intQueue, ctx context.Context) (int, error) {
			job, _, err := q.TryTake(ctx)
			return job, err
		},
		"Receive": func(q *intQueue, ctx context.Context) (int, error) {
			m, err := q.Receive(ctx)
			if err != nil {
				return 0, err
			}
			return m.Value, m.Ack(ctx)
		},
		"Work": func(q *intQueue, ctx context.Context) (job int, _ error) {
			ctx, stop := context.WithCancel(ctx)
			defer stop()
			q.Work(ctx, 1, intRetry{}, func(_ context.Context, m *intJob) error {
				job = m.Value
				stop()
				return nil
			})
			return job, nil
		},
	}
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		ahead, behind := leader(t, ctx, c), follower(t, ctx, c)
		near, far := session(t, ctx, c.Member(ahead)), session(t, ctx, c.Member(behind))
		c.Network().Slow(zktest.Name(ahead), zktest.Name(behind), 20*time.Millisecond)
		for name, take := range ways {
			for _, layout := range []recipes.Layout{recipes.Kazoo, recipes.Curator} {
				const urgent, usual = 1, 2
				q := &intQueue{Session: near, Path: fmt.Sprint("/", name, "-", layout), Layout: layout}
				must(t, q.Put(ctx, 0))
				must(t, receive(t, ctx, q, 0).Ack(ctx)) // Creating a directory would let the member catch up.
				must(t, q.PutPriority(ctx, usual, usual))
				must(t, far.Sync(ctx))
				must(t, q.PutPriority(ctx, urgent, urgent))
				if job, err := take(&intQueue{Session: far, Path: q.Path, Layout: layout}, ctx); job != urgent || err != nil {
					t.Errorf("%s in layout %v: got job %d, %v, want the urgent one", name, layout, job, err)
				}
			}
		}
	})
}
