// SPDX-License-Identifier: Apache-2.0

package member

import (
	"context"

	"github.com/zk/zk/recipes"
)

func (m Member) racedQueues() (*recipes.Queue[int], *recipes.ShardedQueue[int]) {
	src := m.c.Member(0)
	return &recipes.Queue[int]{Session: src, Path: "/raced", Layout: recipes.Curator},
		&recipes.ShardedQueue[int]{Session: src, Path: "/sharded", Threshold: 200}
}

// PutRaced adds the jobs 0 to jobs-1 to the queue that Race uses.
func (m Member) PutRaced(ctx context.Context, how string, jobs int) (err error) {
	q, sharded := m.racedQueues()
	put := q.Put
	if how == "sharded" {
		put = sharded.Put
	}
	for job := 0; job < jobs && err == nil; job++ {
		err = put(ctx, job)
	}
	return err
}

// Race is one consumer that races others for jobs. how is "Work" or "Take" for a
// queue in Curator's layout, or "sharded".
func (m Member) Race(ctx context.Context, how string, handle func(job int)) error {
	q, sharded := m.racedQueues()
	do := func(_ context.Context, job *recipes.Message[int]) error {
		handle(job.Value)
		return nil
	}
	switch how {
	case "Work":
		return q.Work(ctx, 1, recipes.Retry[int]{}, do)
	case "sharded":
		return sharded.Work(ctx, 1, recipes.Retry[int]{}, do)
	}
	for {
		job, err := q.Take(ctx)
		if err != nil {
			return err
		}
		handle(job)
	}
}
