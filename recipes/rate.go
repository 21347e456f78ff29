// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"fmt"
	"sort"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
)

// Rate is a rate limiter that all instances share, for example for calls to an
// API with a quota.
//
// Layout: the znode PATH itself. Its data is the time up to which all events
// are reserved, in microseconds of the ensemble's time. It goes when it has not
// been used for a minute and 2^n seconds, enough for its creator's Burst. The data
// has n leading zeros. So you can have a Rate for each user. A znode that was there
// before stays, even as the mere parent of another Rate. All stay with
// [zk.Config.RefuseTTL].
//
// Cost: one write for each call that is let through, however many events it
// asks for. Calls on one Rate at the same time are one write, so share a Rate
// among the goroutines of a process. Callers that have to wait sleep. The instances
// take turns to write, and each waits for a commit. If that is too slow, let each
// caller ask for several events at once. A Wait of over 30 s may make a second
// write, a child that keeps the znode until then. So may an instance whose Burst
// takes longer than the creator's.
//
// In any period, it lets through at most Events for each Per, and Burst more.
// That goes by the ensemble's time, which a member may learn a few milliseconds
// late. Events that were let through and not used are lost.
//
// The znode holds a time and no count. So a higher rate on the same path first
// waits out the time that a lower one has reserved: after 100 of 100 events a
// day, that is nearly a day. Give each plan a path of its own.
type Rate struct {
	_ noCopy

	Session zk.SessionSource
	Path    string
	Events  int           // in each Per, at least 1; each instance follows its own
	Per     time.Duration // more than 0
	Burst   int           // how many events may happen at once after a quiet time; 0 means Events

	calls lazyCombiner

	// exact is the last reservation in nanoseconds. Without it each call of a
	// batch would lose a part of a microsecond, which adds up at high rates.
	exact atomic.Int64
}

// NewRate returns a limit of events in each per.
func NewRate(s zk.SessionSource, path string, events int, per time.Duration) *Rate {
	return &Rate{Session: s, Path: path, Events: events, Per: per}
}

// Wait returns nil when n events may happen. Callers are served in arrival
// order. Errors: context.DeadlineExceeded, at once and without using anything
// up, if ctx would end before they may happen; ctx's if it is canceled meanwhile;
// [zk.ErrBadArguments]; [*DecodeError] for the stored data; and those of every write.
//
// Wait reserves its events before it sleeps, and does not give them back if it is
// canceled. Later callers on all instances still wait behind them. So limit the
// number of goroutines that wait, or give ctx a deadline.
func (r *Rate) Wait(ctx context.Context, n int) error {
	got, s, err := r.reserve(ctx, "wait for rate", n, true)
	if err != nil {
		return err
	}
	if left := got.at.Sub(s.Now()); left > 0 {
		due, stop := alarmAfter(s, left)
		defer stop()
		select {
		case <-due:
		case <-ctx.Done():
			return wait.Cause(ctx)
		}
	}
	return nil
}

// Take is [Rate.Wait] without waiting. It is false, and uses nothing up, if n events
// may not happen now.
func (r *Rate) Take(ctx context.Context, n int) (ok bool, err error) {
	got, _, err := r.reserve(ctx, "take from rate", n, false)
	return err == nil && got.granted, err
}

// RateResult is the answer of [Rate.Allow]. Other callers may use up what it offers.
type RateResult struct {
	OK         bool          // the events may happen now, and are counted
	Remaining  int           // how many more events may happen now
	RetryAfter time.Duration // how long until the refused events may happen; 0 if OK
}

// Allow is [Rate.Take] that also tells how much is left and how long to wait, at
// the same cost. No wait helps if n is over the burst, so the error is then
// [zk.ErrBadArguments].
func (r *Rate) Allow(ctx context.Context, n int) (RateResult, error) {
	const op = "take from rate"
	if n > r.burst() {
		return RateResult{}, badArgument(op, r.Path, fmt.Sprintf("%d events exceed the burst of %d", n, r.burst()))
	}
	got, _, err := r.reserve(ctx, op, n, false)
	if err != nil {
		return RateResult{}, err
	}
	// A division could round differently from the next call.
	remaining := sort.Search(r.burst(), func(i int) bool { return r.due(got.until, i+1).After(got.now) })
	return RateResult{OK: got.granted, Remaining: remaining, RetryAfter: got.at.Sub(got.now)}, nil
}

// reservation is the outcome of a request for events, in the ensemble's time.
type reservation struct {
	granted bool
	now     time.Time // when it was decided
	at      time.Time // when the events may happen; not before now
	until   time.Time // up to when events are reserved, with these if they are granted
}

// reserve reserves n events. It reserves nothing if they may happen only after
// ctx's deadline, or only in the future while later is false.
func (r *Rate) reserve(ctx context.Context, op string, n int, later bool) (got reservation, s *zk.Session, err error) {
	s, err = session(ctx, r.Session, op, r.Path)
	if err != nil {
		return got, nil, err
	}
	if n < 1 || r.Events < 1 || r.Per <= 0 || r.Burst < 0 {
		return got, nil, badArgument(op, r.Path, "a rate needs a positive number of events, period and request size")
	}
	var zeros int
	err = r.calls.with(r.store).change(ctx, r.Session, op, r.Path, func(z zk.Znode) ([]byte, bool, error) {
		now := s.Now()
		got, zeros = reservation{now: now, until: now}, r.zerosFor(z)
		if !unwritten(z.Stat) && z.Data != "" {
			micros, err := strconv.ParseInt(z.Data, 10, 64)
			if err != nil {
				return nil, false, &DecodeError{z.Path, z.Stat.Mzxid, err}
			}
			until := time.UnixMicro(micros)
			if exact := time.Unix(0, r.exact.Load()); exact.UnixMicro() == micros {
				until = exact
			}
			if until.After(now) {
				got.until = until
			}
		}
		got.at = r.due(got.until, n)
		if !got.at.After(now) {
			got.at = now
		} else if end, ok := ctx.Deadline(); !later || ok && time.Until(end) < got.at.Sub(now) {
			return nil, false, nil
		}
		got.granted, got.until = true, got.until.Add(r.timeFor(n))
		r.exact.Store(got.until.UnixNano())
		return strconv.AppendInt([]byte(strings.Repeat("0", zeros)), got.until.UnixMicro(), 10), true, nil
	})
	switch {
	case err != nil:
	case got.granted:
		err = r.keepUntil(ctx, s, op, got.until, zeros)
	case later:
		err = context.DeadlineExceeded
	}
	return got, s, err
}

func (r *Rate) burst() int { return cmp.Or(r.Burst, r.Events) }

// due returns when n events may happen, if others are reserved up to until.
func (r *Rate) due(until time.Time, n int) time.Time {
	return until.Add(r.timeFor(n - r.burst())) // two clamped times would cancel out
}

// timeFor returns the time that n events use up, clamped to the 292 years of a Duration.
func (r *Rate) timeFor(n int) time.Duration {
	const most = 1<<63 - 1<<10 // the largest float64 that fits
	return time.Duration(min(max(float64(r.Per)/float64(r.Events)*float64(n), -most), most))
}

// window returns how far ahead a caller can reserve without waiting.
func (r *Rate) window() time.Duration { return r.timeFor(r.burst()) }

// maxRateZeros stands for more than longestTTL.
const maxRateZeros = 30

// zerosFor returns how many leading zeros the data of z gets. They tell instances
// with other settings its time to live, which no Stat shows. Earlier releases read
// the same number with them.
func (r *Rate) zerosFor(z zk.Znode) int {
	if z.Stat.Czxid != 0 {
		return min(len(z.Data)-len(strings.TrimLeft(z.Data, "0")), maxRateZeros)
	}
	zeros := 1
	for zeros < maxRateZeros && time.Second<<zeros < r.window() {
		zeros++
	}
	return zeros
}

// store is a replacer that gives a new znode its time to live.
func (r *Rate) store(ctx context.Context, s *zk.Session, z zk.Znode, data []byte, extra ...zk.Op) (zk.Stat, error) {
	if z.Stat.Czxid != 0 {
		return replace(ctx, s, z, data, extra...)
	}
	steps := append([]zk.Op{zk.OpCreate(z.Path, data, zk.Parents)}, extra...)
	results, _, err := txnExpiring(ctx, s, steps, 0, ttlFor(time.Second<<r.zerosFor(z)))
	if err != nil {
		return zk.Stat{}, err
	}
	return results[0].Stat, nil
}

// keepUntil keeps the znode for a reservation that may outlast its time to live.
// That cannot be changed, but a znode with a child does not expire.
func (r *Rate) keepUntil(ctx context.Context, s *zk.Session, op string, end time.Time, zeros int) error {
	covered := time.Second << zeros
	if zeros == 0 { // it has no time to live, or an earlier release has written to it
		covered = r.window()
	}
	if end.Sub(s.Now())-lingerTime/2 <= covered {
		return nil
	}
	step := max(r.window()/4, lingerTime/2) // reservations within one step share a child
	end = end.Truncate(step).Add(step)
	child := zkpath.Join(r.Path, "reserved-"+strconv.FormatInt(end.Unix(), 10))
	err := eachSession(ctx, r.Session, op, r.Path, func(s *zk.Session) error {
		_, found, err := s.Exists(ctx, child)
		if err == nil && !found {
			_, err = s.Do(ctx, zk.OpCreate(child, nil, zk.Persistent).WithTTL(ttlFor(max(end.Sub(s.Now()), 0))))
		}
		return repeatable(err)
	})
	switch zk.CodeOf(err) {
	case zk.ErrNodeExists:
		return nil
	case zk.ErrUnimplemented, zk.ErrNoAuth, zk.ErrNoNode, zk.ErrNoChildrenForEphemerals:
		return nil // the znode is not one that store has given a time to live
	}
	return err
}
