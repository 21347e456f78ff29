// SPDX-License-Identifier: Apache-2.0

// Package zkgocron provides leader election for github.com/go-co-op/gocron/v2.
// Every instance of a service runs a gocron scheduler, and only the elected
// instance runs the jobs. The package does not import gocron.
//
//	elector, err := zkgocron.Start(ctx, m, "/app/scheduler")
//	...
//	defer elector.Close()
//	scheduler, err := gocron.NewScheduler(gocron.WithDistributedElector(elector))
//
// # Skipped and repeated runs
//
// gocron keeps no record of past runs. It therefore skips the runs that are due
// while there is no leader, and a new leader whose clock is behind can repeat
// the last run. For a job that must run once per scheduled time, use
// [recipes.Cron] instead.
//
// Prefer gocron's CronJob, which is due at the same times on every instance.
// With a DurationJob or DurationRandomJob, each instance counts the interval
// from the moment at which its own scheduler started. A rollout may therefore
// repeat the job. If the instances restart more often than the interval, the
// job never runs.
//
// The package does not implement gocron.Locker, because with a Locker every run
// can be repeated if the instances' clocks differ.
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

// ErrNotLeader is returned by [Elector.IsLeader] when this instance is not the
// leader, and therefore must not run jobs.
var ErrNotLeader = errors.New("zkgocron: not the leader")

// Elector implements gocron.Elector by taking part in a [recipes.Election].
// Create one with [Start]. It is safe for concurrent use.
type Elector struct {
	leadership atomic.Pointer[recipes.Leadership] // the most recent leadership; nil until first elected
	stop       context.CancelFunc
	stopped    chan struct{}
}

// Start joins the election at path, and returns an Elector for this instance.
// The instance remains a candidate until Close is called, and rejoins the
// election after its session has expired. ctx limits only the call to Start.
//
// Start blocks until this instance has joined the election and some instance,
// possibly this one, is the leader. Without this wait, every instance could
// skip a job that is due immediately. If a limit such as a quota prevents this
// instance from joining, Start keeps waiting.
//
// Start can return the errors of [recipes.Election.Run]. Errors that occur
// after Start has returned are logged, and the Elector tries again.
func Start(ctx context.Context, src zk.SessionSource, path string) (*Elector, error) {
	candidates := recipes.NewCache(src, path)
	defer candidates.Close()
	if err := candidates.Start(ctx); err != nil {
		return nil, err
	}
	host, _ := os.Hostname() // only informs operators, so an error is harmless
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

// awaitOtherLeader blocks until the candidate with the given name has joined
// the election and a different candidate is the leader.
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

// errElected is the cause with which campaign cancels the wait in Start when
// this instance has become the leader.
var errElected = errors.New("elected")

// campaign takes part in the election, and retries after failures. It returns
// when ctx is canceled, or when the session source can provide no more
// sessions. The report callback receives errElected whenever this instance
// becomes the leader, and also receives the error of each failed attempt.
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

// IsLeader returns nil if this instance is currently the leader, and
// [ErrNotLeader] otherwise. It does no I/O.
//
// A leader that is cut off from the ensemble, or whose process was paused,
// detects from its own clock that its leadership has run out. IsLeader
// therefore returns ErrNotLeader before another instance is elected.
func (e *Elector) IsLeader(context.Context) error {
	if l := e.leadership.Load(); l != nil && l.Valid() {
		return nil
	}
	return ErrNotLeader
}

// Close leaves the election, so that another instance can take over
// immediately. Shut down the scheduler before calling Close. Otherwise the jobs
// that it is still running may overlap with the jobs of the next leader.
//
// Close blocks for at most the session's timeout. It is safe to call more than
// once.
func (e *Elector) Close() {
	e.stop()
	<-e.stopped
}
