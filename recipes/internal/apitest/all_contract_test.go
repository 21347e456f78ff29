// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// The contract of all recipes, ALL-1 to ALL-7, Q-S4. This file has the rules, and
// all_contract_rows_test.go the recipes.

type (
	task = func(ctx context.Context) error

	// holding runs fn while src has what the recipe gives, and then gives it back.
	holding func(ctx context.Context, src zk.SessionSource, fn task) error
)

// contract is the row of one recipe. A rule applies if the row has what it needs.
type contract struct {
	prepare func(x *parties)

	hold      holding
	exclusive bool // a partition takes it away
	loop      bool // hold runs until ctx is done

	// block keeps wait from succeeding while fn runs; the default is hold.
	block holding
	// wait returns a call that waits for that to end; the default is to hold it.
	wait func(src zk.SessionSource) task
	// stream yields until ctx is done.
	stream func(ctx context.Context, src zk.SessionSource) errorStream

	limits, options, order func(x *parties)
}

func (row contract) withDefaults() contract {
	if row.prepare == nil {
		row.prepare = func(*parties) {}
	}
	if row.block == nil {
		row.block = row.hold
	}
	if row.wait == nil && row.hold != nil {
		row.wait = row.holdOnce
	}
	return row
}

// parties are two instances. Faults hit a, whose member does not lead.
type parties struct {
	*testing.T
	ctx  context.Context
	c    *zktest.Cluster
	at   int
	a, b zk.SessionSource
}

func TestContract(t *testing.T) {
	for name, row := range contracts() {
		row = row.withDefaults()
		for _, rule := range []struct {
			name    string
			applies bool
			members int
			check   func(*parties)
		}{
			{"loss", row.exclusive, 3, row.checkLoss},
			{"release", row.hold != nil, 3, row.checkRelease},
			{"resume", row.exclusive, 1, row.checkResume},
			{"timeout", row.wait != nil || row.stream != nil, 1, row.checkTimeout},
			{"short waits", row.wait != nil, 1, row.checkShortWaits},
			{"limits", row.limits != nil, 1, row.limits},
			{"options", row.options != nil, 1, row.options},
			{"order", row.order != nil, 3, row.order},
		} {
			if !rule.applies {
				continue
			}
			t.Run(name+"/"+rule.name, func(t *testing.T) {
				testsize.LongUnless(t, rule.name != "release" || name == "Lock")
				bubble(t, rule.members, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					ctx, cancel := context.WithCancel(ctx)
					defer cancel()
					at := follower(t, ctx, c)
					b, err := newSession(ctx, c.Member(leader(t, ctx, c)), zk.SessionConfig{Timeout: time.Minute})
					must(t, err)
					x := &parties{T: t, ctx: ctx, c: c, at: at, a: source(ctx, c.Member(at)), b: b}
					row.prepare(x)
					rule.check(x)
				})
			})
		}
	}
}

func TestContractHasARowForEveryRecipe(t *testing.T) {
	rows := slices.Collect(maps.Keys(contracts()))
	for name := range uses() { // which is checked against the API
		name = strings.TrimPrefix(name, "New")
		if !slices.Contains(rows, name) {
			t.Errorf("%s has no row in contracts, want one", name)
		}
	}
}

// errKilled is what a canceled command returns. It does not wrap the context's error.
var errKilled = errors.New("signal: killed")

func (row contract) holdOnce(src zk.SessionSource) task {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var got atomic.Bool
		err := row.hold(ctx, src, func(context.Context) error {
			got.Store(true)
			cancel()
			return nil
		})
		if got.Load() {
			return nil
		}
		return err
	}
}

// tenure is a call of a holding, whose function runs until it is canceled.
type tenure struct {
	first context.Context      // of the function
	later chan context.Context // of its further calls
	stop  func()
	done  <-chan error
}

func (x *parties) begin(hold holding) *tenure {
	ctx, stop := context.WithCancel(x.ctx)
	h := &tenure{later: make(chan context.Context, 16), stop: stop}
	h.done = started(1, func(int) error {
		return hold(ctx, x.a, func(ctx context.Context) error {
			h.later <- ctx
			<-ctx.Done()
			return errKilled
		})
	})
	h.first = soon(x.T, "the function is not called", h.later)
	return h
}

func (x *parties) end(h *tenure) {
	h.stop()
	soon(x.T, "the call does not return", h.done)
}

func (x *parties) within(d time.Duration, call task) error {
	ctx, cancel := context.WithTimeout(x.ctx, d)
	defer cancel()
	return call(ctx)
}

// ALL-1.
func (row contract) checkLoss(x *parties) {
	h := x.begin(row.hold)
	isolateMember(x.c, x.at)
	must(x.T, x.within(time.Minute, row.wait(x.b)))
	if h.first.Err() == nil {
		x.Error("another instance has got it, want the function canceled before that")
	}
	healCluster(x.c)
	h.stop()
	if err := soon(x.T, "the call does not return", h.done); !row.loop {
		wants(x.T, err, recipes.ErrLost, errKilled)
	}
}

// ALL-2. Without a leader no session expires, so only the recipe can give it back.
func (row contract) checkRelease(x *parties) {
	h := x.begin(row.hold)
	partitionMembers(x.c, []int{0}, []int{1}, []int{2})
	for range 5 { // later writes queue behind these, and are withdrawn if their caller gives up
		wants(x.T, x.within(time.Second, func(ctx context.Context) error {
			return failureOf(recipes.NewTree(x.a, "/").Txn(ctx))
		}), zk.ErrUnavailable)
	}
	x.end(h)
	time.Sleep(15 * time.Second)
	healCluster(x.c)
	must(x.T, x.within(time.Minute, row.wait(x.b)))
}

// ALL-3.
func (row contract) checkResume(x *parties) {
	h := x.begin(func(ctx context.Context, src zk.SessionSource, fn task) error {
		if row.loop {
			return row.hold(ctx, src, fn)
		}
		return recipes.Again(ctx, func(ctx context.Context) error { return row.hold(ctx, src, fn) })
	})
	expire(x.T, x.ctx, x.c, x.at)
	select {
	case <-h.later:
	case err := <-h.done:
		x.Fatalf("the loop has ended with %v, want it to go on", err)
	case <-time.After(time.Minute):
		x.Error("the function is not called again")
	}
	x.end(h)
}

// ALL-4.
func (row contract) checkTimeout(x *parties) {
	timesOut := func(call task) {
		err := x.within(3*time.Second, call)
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, zk.ErrUnavailable) || errors.Is(err, zk.ErrSuspended) {
			x.Errorf("got %v (%v), want DeadlineExceeded and no sign of an outage", err, zk.CodeOf(err))
		}
	}
	if row.block != nil {
		defer x.end(x.begin(row.block))
	}
	if row.wait != nil {
		timesOut(row.wait(x.b))
	}
	if row.stream != nil {
		timesOut(func(ctx context.Context) error {
			for err := range row.stream(ctx, x.b) {
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
}

// ALL-5. Each wait is shorter than the times in the rows.
func (row contract) checkShortWaits(x *parties) {
	const each = 1500 * time.Millisecond
	wait := row.wait(x.b)
	if row.block != nil {
		h := x.begin(row.block)
		for range 2 {
			wants(x.T, x.within(each, wait), context.DeadlineExceeded)
		}
		if row.exclusive {
			expire(x.T, x.ctx, x.c, x.at)
		}
		x.end(h)
	}
	for range 20 {
		err := x.within(each, wait)
		if err == nil {
			return
		}
		wants(x.T, err, context.DeadlineExceeded)
		time.Sleep(each / 2)
	}
	x.Error("twenty short waits have timed out, want one to succeed")
}
