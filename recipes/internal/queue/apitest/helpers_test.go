// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/internal/recipetest"
	"github.com/zk/zk/zktest"
)

// scene has the sessions of recipetest.SceneSessions.
type scene struct {
	c  *zktest.Cluster
	at [3]int // the members
	s  [3]*zk.Session
}

// onScene runs fn on a scene, and checks that it leaves no watch behind, and
// nothing of a lock at /app/lock.
func onScene(t *testing.T, members int, fn func(t *testing.T, ctx context.Context, sc *scene)) {
	t.Helper()
	bubble(t, members, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		sc := &scene{c: c}
		sc.at, sc.s = recipetest.SceneSessions(t, ctx, c)
		fn(t, ctx, sc)
		healCluster(c)
		residue(t, ctx, c, "/app/lock")
	})
}

// withQueues runs fn on three members, with a queue and its dead-letter queue on
// the scene's first session.
func withQueues(t *testing.T, fn func(t *testing.T, ctx context.Context, sc *scene, jobs, dead *textQueue)) {
	t.Helper()
	onScene(t, 3, func(t *testing.T, ctx context.Context, sc *scene) {
		fn(t, ctx, sc, recipes.NewQueue[string](sc.s[0], "/app/jobs"), recipes.NewQueue[string](sc.s[0], "/app/dead"))
	})
}
