// SPDX-License-Identifier: Apache-2.0

// Package zkgocron lets one of several schedulers of
// github.com/go-co-op/gocron/v2 run the jobs. It does not import gocron.
//
//	elector, err := zkgocron.Start(ctx, m, "/app/scheduler")
//	...
//	defer elector.Close()
//	scheduler, err := gocron.NewScheduler(gocron.WithDistributedElector(elector))
//
// gocron stores nothing about past runs. So it skips the runs that are due while
// there is no leader, and a new leader whose clock is late can repeat the last
// one. There is no gocron.Locker here, because with it every run can repeat when
// clocks differ. Use recipes.Cron for a job that must run once per tick.
//
// A DurationJob or DurationRandomJob counts from each scheduler's own start, so a
// rollout may repeat it, and frequent restarts keep it from running. A CronJob has
// the same times everywhere.
package zkgocron

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// ErrNotLeader means that this instance must not run jobs now.
var ErrNotLeader = errors.New("zkgocron: not the leader")

// Elector is a gocron.Elector, and a candidate in a recipes.Election. It is safe
// for concurrent use.
type Elector struct {
	leadership atomic.Pointer[recipes.Leadership] // the latest; nil before the first
	stop       context.CancelFunc
	stopped    chan struct{}
}

// Start campaigns at path until Close, and again after a session has expired. It
// returns once this instance leads or waits behind a leader, so that a job which
// starts immediately is not skipped by all. ctx bounds only Start. Errors: those
// of recipes.Election.Run, which waits while a limit refuses the campaign. Later
// errors are logged, and the campaign continues.
func Start(ctx context.Context, src zk.SessionSource, path string) (*Elector, error) {
	candidates := recipes.NewCache(src, path)
	defer candidates.Close()
	if err := candidates.Start(ctx); err != nil {
		return nil, err
	}
	host, _ := os.Hostname() // only for operators
	election, name := recipes.NewElection(src, path), host+" "+rand.Text()

	life, stop := context.WithCancel(context.WithoutCancel(ctx))
	e := &Elector{stop: stop, stopped: make(chan struct{})}
	starting, report := context.WithCancelCause(ctx)
	defer report(nil)
	go func() {
		defer close(e.stopped)
		e.campaign(life, election, name, report)
	}()
	err := awaitOtherLeader(starting, candidates, election, name)
	if err != nil && starting.Err() != nil && ctx.Err() == nil {
		err = context.Cause(starting)
	}
	if err != nil && !errors.Is(context.Cause(starting), errElected) {
		e.Close()
		return nil, err
	}
	return e, nil
}

// awaitOtherLeader returns nil when name is a candidate, and another one leads.
func awaitOtherLeader(ctx context.Context, candidates *recipes.Cache, election *recipes.Election, name string) error {
	for change, err := range candidates.Changes(ctx) {
		if err != nil {
			return err
		}
		if change.New.Data == name {
			break
		}
	}
	for leader, err := range election.Observe(ctx) {
		if err != nil || leader.Token != 0 && string(leader.Value) != name {
			return err
		}
	}
	return nil
}

// errElected ends the wait of Start.
var errElected = errors.New("elected")

// campaign runs until ctx is canceled or the source has no more sessions. It
// calls report with errElected, and with each failure.
func (e *Elector) campaign(ctx context.Context, election *recipes.Election, name string, report func(error)) {
	for attempt := 0; ; attempt++ {
		err := election.Run(ctx, []byte(name), func(ctx context.Context, l *recipes.Leadership) error {
			e.leadership.Store(l)
			report(errElected)
			<-ctx.Done()
			return nil
		})
		report(err)
		s, over := election.Session.Session(ctx)
		if over != nil || ctx.Err() != nil {
			return
		}
		s.Logger().Warn("gocron elector cannot campaign; retrying", "path", election.Path, "err", err)
		recipes.Backoff{Base: time.Second, Max: time.Minute}.Wait(ctx, attempt)
	}
}

// IsLeader returns nil while this instance leads, and otherwise ErrNotLeader. It
// takes no I/O. A leader that is partitioned or paused learns of the loss from
// its own clock, before another one is elected.
func (e *Elector) IsLeader(context.Context) error {
	if l := e.leadership.Load(); l != nil && l.Valid() {
		return nil
	}
	return ErrNotLeader
}

// Close leaves the election, so that another instance takes over at once. Shut
// the scheduler down first, or its running jobs may overlap with those of the
// next leader. Close waits for at most the session's timeout, and is idempotent.
func (e *Elector) Close() {
	e.stop()
	<-e.stopped
}
