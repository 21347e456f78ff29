// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	today "github.com/zk/zk/internal/test/sim/mixed/testdata/member"
	released "github.com/zk/zk/internal/test/sim/mixed/testdata/released/member"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/transport/memnet"
)

const (
	writeWithin = 10 * time.Second
	lockWithin  = 30 * time.Second // three session timeouts
)

type member interface {
	Ready(context.Context) error
	Shutdown(context.Context) error
	Close() error
	Serve(today.Host) (stop func())
	SlowDisk(time.Duration)
	StallDisk(time.Duration)
	Leader() string
	Follow(ctx context.Context, voters []string) error
	Observes() bool
	Digest() uint64
	Transfer(ctx context.Context, to string) error
	Remove(ctx context.Context, id string) error
	Lock(ctx context.Context, path string) (today.Lock, error)
	Participant(ctx context.Context, path string, size int) (do func(context.Context, func(context.Context) error) error, crash func() error, err error)
	Write(context.Context) error
	Append(ctx context.Context, name string) error
	Appended(context.Context) ([]string, error)
	UseTenants(ctx context.Context, client today.Host, port string) []error
	Format(context.Context) (uint64, error)
	Enqueue(ctx context.Context, job, tenant string, delay time.Duration) error
	Work(ctx context.Context, handle func(job string)) error
	TakeLease(context.Context, time.Duration) (bool, error)
	TakeRate(context.Context, time.Duration) (bool, error)
}

type ensemble struct {
	*testing.T
	net   *memnet.Network
	ids   []string
	m     map[string]member
	locks map[string]today.Lock // each member's own
}

// run plays a situation with some voters, the first of which leads. Those named old… are
// of the release. It then heals everything, and all members must agree.
func run(t *testing.T, name, voters string, play func(*ensemble)) {
	t.Run(name+voters, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			e := &ensemble{t, memnet.New(1), strings.Fields(voters), map[string]member{}, map[string]today.Lock{}}
			e.net.Latency(100*time.Microsecond, 300*time.Microsecond)
			e.open()
			for _, id := range e.ids {
				e.locks[id] = e.lock(id, "/"+id)
			}
			e.transfer(e.ids[0])
			time.Sleep(3 * time.Second)
			play(e)
			e.net.Heal()
			for _, m := range e.m {
				m.SlowDisk(0)
				m.StallDisk(0)
			}
			testkit.Poll(100*time.Millisecond, time.Minute)(t, "want equal digests", func() bool {
				digests := map[uint64]bool{}
				for _, m := range e.m {
					digests[m.Digest()] = true
				}
				return len(digests) == 1
			})
		})
	})
}

func (e *ensemble) open() {
	var story bytes.Buffer
	log := slog.New(slog.NewTextHandler(&story, nil))
	e.Cleanup(func() {
		if e.Failed() {
			e.Log(&story)
		}
	})
	for _, id := range e.ids {
		var m member
		var err error
		host := func() today.Host { return e.net.Host(id) }
		if strings.HasPrefix(id, "old") {
			m, err = released.Open(e.Context(), host, e.ids, log)
		} else {
			m, err = today.Open(e.Context(), host, e.ids, log)
		}
		testkit.Must(e, err)
		e.m[id] = m
		e.Cleanup(func() { m.Close() })
	}
}

// within tries something until it succeeds, which it must do in time.
func (e *ensemble) within(limit time.Duration, what string, try func(context.Context) error) {
	e.Helper()
	ctx, cancel := context.WithTimeout(e.Context(), limit)
	defer cancel()
	began := time.Now()
	for err := try(ctx); err != nil; err = try(ctx) {
		if !wait.Sleep(ctx, 100*time.Millisecond) {
			e.Fatalf("%s at %s: %v; want it within %v", what, began.Format(time.TimeOnly), err, limit)
		}
	}
	if took := time.Since(began); took > 2*time.Second {
		e.Logf("%s took %v", what, took.Round(time.Millisecond))
	}
}

func (e *ensemble) lock(id, path string) (held today.Lock) {
	e.Helper()
	e.within(lockWithin, "a lock on "+id, func(ctx context.Context) (err error) {
		held, err = e.m[id].Lock(ctx, path)
		return err
	})
	return held
}

func (e *ensemble) transfer(to string) {
	e.Helper()
	e.within(time.Second, "a transfer to "+to, func(ctx context.Context) error { return e.m[e.ids[0]].Transfer(ctx, to) })
	e.wantWrites(to)
	if got := e.m[to].Leader(); got != to {
		e.Fatalf("the leader is %q, want %s", got, to)
	}
}

func (e *ensemble) wantWrites(ids ...string) {
	e.Helper()
	e.within(writeWithin, "a write on "+strings.Join(ids, ", "), func(ctx context.Context) error {
		for _, id := range ids {
			if err := e.m[id].Write(ctx); err != nil {
				return err
			}
		}
		return nil
	})
}

func (e *ensemble) wantLocksKept(ids ...string) {
	e.Helper()
	for _, id := range ids {
		if !e.locks[id].Valid() {
			e.Errorf("%s has lost its lock, and should have kept it", id)
		}
	}
}

// repeat takes a step again and again, until stop is called.
func (e *ensemble) repeat(pause time.Duration, step func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(e.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for wait.Sleep(ctx, pause) {
			step(ctx)
		}
	})
	e.Cleanup(running.Wait)
	return cancel
}
