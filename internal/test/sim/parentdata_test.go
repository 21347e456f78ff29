// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// parentRecipe is a recipe that stores a number in a znode to which others add
// children. The number is never 0.
type parentRecipe struct {
	path string
	put  func(ctx context.Context, s *zk.Session, n int) error
	get  func(ctx context.Context, s *zk.Session) (int, error)
}

func limit(s *zk.Session) *recipes.Semaphore {
	return &recipes.Semaphore{Session: s, Path: "/parent/limit", SharedLimit: true}
}

var parentRecipes = []parentRecipe{
	{"/parent/counter", func(ctx context.Context, s *zk.Session, n int) error {
		return recipes.NewCounter(s, "/parent/counter").Set(ctx, int64(n))
	}, func(ctx context.Context, s *zk.Session) (int, error) {
		n, err := recipes.NewCounter(s, "/parent/counter").Get(ctx)
		return int(n), err
	}},
	{"/parent/value", func(ctx context.Context, s *zk.Session, n int) error {
		return recipes.NewValue[int](s, "/parent/value").Set(ctx, n)
	}, func(ctx context.Context, s *zk.Session) (int, error) {
		n, _, err := recipes.NewValue[int](s, "/parent/value").Get(ctx)
		return n, err
	}},
	{"/parent/limit", func(ctx context.Context, s *zk.Session, n int) error {
		return limit(s).SetLimit(ctx, n)
	}, func(ctx context.Context, s *zk.Session) (int, error) {
		data, _, err := s.Get(ctx, "/parent/limit")
		if errors.Is(err, zk.ErrNoNode) {
			return 0, nil
		}
		n, _ := strconv.Atoi(string(data))
		return n, err
	}},
	{"/parent/barrier", func(ctx context.Context, s *zk.Session, n int) error {
		return recipes.NewBarrier(s, "/parent/barrier").Set(ctx)
	}, nil}, // it is up, or it is not
}

// parentData stores data in znodes that were created as parents of others,
// which come and go. The data must stay.
func (e *memberRun) parentData() {
	random := rand.New(rand.NewPCG(e.seed, 6))
	may := map[string][]int{} // by path: the newest value, and those whose writes had an unknown outcome
	for n := 1; sleep(e.whole, millis(random.IntN(1000))); n++ {
		k := parentRecipes[random.IntN(len(parentRecipes))]
		if len(may[k.path]) > 0 {
			e.anywhere(random, func(ctx context.Context, s *zk.Session) error { return e.isKept(ctx, s, k, may[k.path]) })
		}
		var child zk.Znode
		e.anywhere(random, func(ctx context.Context, s *zk.Session) (err error) {
			child, err = s.Create(ctx, k.path+"/child-", nil, zk.Sequential|zk.Ephemeral|zk.Parents)
			return err
		})
		unknown := false
		if !e.anywhere(random, func(ctx context.Context, s *zk.Session) error {
			err := k.put(ctx, s, n)
			unknown = unknown || zk.MaybeApplied(err)
			return err
		}) {
			return
		}
		if len(may[k.path]) == 0 {
			may[k.path] = []int{n}
		}
		may[k.path][0] = n
		if unknown {
			may[k.path] = append(may[k.path], n)
		}
		e.anywhere(random, func(ctx context.Context, s *zk.Session) error {
			err := s.Delete(ctx, child.Path, zk.AnyVersion)
			if errors.Is(err, zk.ErrNoNode) { // it went with its session, or at the first attempt
				return nil
			}
			return err
		})
	}
}

func (e *memberRun) isKept(ctx context.Context, s *zk.Session, k parentRecipe, may []int) error {
	if err := s.Sync(ctx); err != nil {
		return err
	}
	if _, there, err := s.Exists(ctx, k.path); err != nil {
		return err
	} else if !there {
		e.t.Errorf("%s is gone, with the %d that was kept there", k.path, may[0])
		return nil
	}
	if k.get == nil {
		return nil
	}
	have, err := k.get(ctx, s)
	if err == nil && !slices.Contains(may, have) {
		e.t.Errorf("%s has %d, and %d was kept there", k.path, have, may[0])
	}
	return err
}

// anywhere retries an operation on any member until it succeeds. It returns
// false when the run ends.
func (e *memberRun) anywhere(random *rand.Rand, do func(ctx context.Context, s *zk.Session) error) bool {
	for e.whole.Err() == nil {
		ids := e.members()
		ctx, cancel := context.WithTimeout(e.whole, 3*time.Second)
		s, err := e.session(ctx, ids[random.IntN(len(ids))])
		if err == nil {
			err = do(ctx, s)
		}
		cancel()
		if err == nil {
			return true
		}
		sleep(e.whole, millis(random.IntN(200)))
	}
	return false
}
