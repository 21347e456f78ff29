// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/internal/recipetest"
)

// Most tests use the shared helpers, so they have short names here.

var (
	all           = recipetest.AllSucceed
	allocatedBy   = recipetest.AllocatedBy
	below         = recipetest.Below
	bubble        = recipetest.Bubble
	crashLeader   = recipetest.CrashLeader
	crashMember   = recipetest.CrashMember
	dataOf        = recipetest.DataOf
	eachLayout    = recipetest.EachLayout
	enqueue       = recipetest.Enqueue
	eventually    = recipetest.Eventually
	everyEvent    = recipetest.EveryEvent
	expire        = recipetest.Expire
	failAll       = recipetest.FailAll
	follower      = recipetest.Follower
	hardQuota     = recipetest.HardQuota
	healCluster   = recipetest.HealCluster
	holdClients   = recipetest.HoldClients
	isolateMember = recipetest.IsolateMember
	leader        = rig.Leader
	leaveBehind   = recipetest.LeaveBehind
	logTo         = recipetest.LogTo
	movesClients  = recipetest.MovesClients
	must          = testkit.Must
	names         = recipetest.Children
	newQueue      = recipetest.NewQueue
	newSession    = recipetest.NewSession
	newSharded    = recipetest.NewSharded
	quietBubble   = recipetest.QuietBubble
	residue       = recipetest.Residue
	restoring     = recipetest.Restoring
	same          = recipetest.SameInts
	session       = recipetest.Session
	sessionOf     = recipetest.SessionOf
	size          = recipetest.Size
	source        = recipetest.Source
	spend         = recipetest.Spend
	started       = recipetest.Started
	wants         = rig.Wants
)

type (
	logged      = recipetest.Log
	price       = recipetest.Price
	textMessage = recipes.Message[string]
	textQueue   = recipes.Queue[string]
)

// A variable cannot hold a generic function.

func failureOf[T any](v T, err error) error {
	return recipetest.FailureOf(v, err)
}

func listJobs[T any](t *testing.T, ctx context.Context, q *recipes.Queue[T]) []recipes.Job[T] {
	t.Helper()
	return recipetest.ListJobs(t, ctx, q)
}

func putAfter[T any](ctx context.Context, q *recipes.Queue[T], item T, d time.Duration) error {
	return recipetest.PutAfter(ctx, q, item, d)
}

func soon[T any](t *testing.T, what string, ch <-chan T) T {
	t.Helper()
	return recipetest.Soon(t, what, ch)
}

func startWork[T any](t *testing.T, ctx context.Context, q *recipes.Queue[T], n int, retry recipes.Retry[T],
	do func(context.Context, *recipes.Message[T]) error,
) (stop func()) {
	return recipetest.StartWork(t, ctx, q, n, retry, do)
}

func still[T any](t *testing.T, what string, ch <-chan T) {
	t.Helper()
	recipetest.Still(t, what, ch)
}

func wantDeadLetter[T any](t *testing.T, job recipes.Job[T], data, cause string, attempts int) {
	t.Helper()
	recipetest.WantDeadLetter(t, job, data, cause, attempts)
}

func workUntil[T any](t *testing.T, ctx context.Context, q *recipes.Queue[T], n int, work func(context.Context) error) []recipes.Job[T] {
	t.Helper()
	return recipetest.WorkUntil(t, ctx, q, n, work)
}
