// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
)

// CronStatus describes the last and the next run of a Cron job, as returned by
// [Cron.Status]. It is a snapshot, and can be copied freely. All times are in
// UTC, by the same clock as the job's ticks. A zero time means that there is no
// such event.
type CronStatus struct {
	Schedule string `json:"schedule,omitempty"` // the cron expression, or the result of Schedule's String method
	Location string `json:"location"`           // the name of the time zone

	// Next is the time of the next tick. It is in the past if that tick is
	// overdue, and zero while the job is paused. After a paused job is resumed,
	// an instance has to compute the next tick. Until it has done so, Next can
	// hold the time at which the job was resumed.
	Next time.Time `json:"next,omitzero"`

	Paused    bool `json:"-"` // whether the job is paused by Cron.SetPaused
	Requested bool `json:"-"` // whether a run that Cron.RunNow requested has yet to begin

	// The following fields describe the most recent run, which may still be in
	// progress.
	Last     time.Time `json:"last,omitzero"`     // the run's tick
	Manual   bool      `json:"manual,omitempty"`  // see Tick.Manual
	Attempt  int       `json:"attempt,omitempty"` // 1 for the first attempt at that tick
	Runner   string    `json:"runner,omitempty"`  // the IDs of the member and the session that ran it
	Token    zk.Token  `json:"token,omitempty"`   // the run's fencing token
	Started  time.Time `json:"started,omitzero"`
	Finished time.Time `json:"finished,omitzero"` // zero while the run is in progress or awaits a retry
	Error    string    `json:"error,omitempty"`   // why the run failed; at most 1,024 bytes

	// PreviousError is the Error of the run before the most recent one. It is
	// set only until the most recent run has finished.
	PreviousError string `json:"previousError,omitempty"`

	// Running reports that the most recent run has not finished, and that the
	// instance that started it is still the job's leader. It is computed by
	// Status rather than stored.
	Running bool `json:"-"`

	Succeeded time.Time `json:"succeeded,omitzero"` // when the last successful run finished
	Failures  int       `json:"failures,omitempty"` // how many runs have failed since the last success

	// Skipped is the total number of ticks that were dropped because of the
	// CatchUp, MaxDelay or Overlap settings. It can be too low, because
	// counting stops at 10,000 dropped ticks for each outage or long run. That
	// ceiling applies to each of the three settings separately.
	Skipped int64 `json:"skipped,omitempty"`
}

// unfinished reports whether the last run has started but no outcome has been
// recorded for it. Such a run is either in progress or was interrupted.
func (s *CronStatus) unfinished() bool { return s.Attempt > 0 && s.Finished.IsZero() }

// cronRecord is the data of PATH/cron-status: the public CronStatus, plus
// fields that only the job's leader needs.
type cronRecord struct {
	CronStatus

	// Cursor is the time up to which every tick has been either started or
	// skipped. It moves backwards only after the voters' clocks were set back,
	// and never to before a tick that has started. This guarantees that no tick
	// is started as a new run twice. The only exception is the repair method.
	Cursor time.Time `json:"cursor"`

	// Rewound is where Cursor was before it moved backwards. It is zero unless
	// the job's clock has a correction (see cronClock).
	Rewound time.Time `json:"rewound,omitzero"`

	// Stops is the number of attempts at the tick Last that were interrupted by
	// a graceful shutdown. They do not count towards MaxAttempts.
	Stops int `json:"stops,omitempty"`
}

// readCronRecord reads the status znode of the job at path, and returns the
// decoded record and the znode. If the znode does not exist, the record and the
// znode's Stat are zero.
func readCronRecord(ctx context.Context, s *zk.Session, path string) (r cronRecord, z zk.Znode, err error) {
	z, err = cas.Peek(ctx, s, zkpath.Join(path, layout.CronStatus))
	if err != nil || z.Stat.Czxid == 0 {
		return r, z, err
	}
	if err = json.Unmarshal([]byte(z.Data), &r); err == nil && r.Cursor.IsZero() {
		err = errors.New("not the status of a cron job")
	}
	if err != nil {
		return cronRecord{}, z, fault.Undecodable(z, err)
	}
	return r, z, nil
}

// readCronStatus returns the job's status, including any pause or pending
// RunNow request from the control znode. It also returns the status znode, and
// the current time on the job's clock. It does not set the Running field.
func readCronStatus(ctx context.Context, s *zk.Session, path string) (CronStatus, zk.Znode, time.Time, error) {
	// Read the control znode before the status. The start of a run clears the
	// RunNow request, so in the opposite order a request could appear to be
	// neither pending nor started.
	control, err := readCronControl(ctx, s, path)
	if err != nil {
		return CronStatus{}, zk.Znode{}, time.Time{}, err
	}
	r, z, err := readCronRecord(ctx, s, path)
	if err != nil {
		return CronStatus{}, z, time.Time{}, err
	}
	clock, err := readCronClock(ctx, s, r.Last)
	r.Paused, r.Requested = control.Paused, control.Requested
	if r.Paused {
		r.Next = time.Time{}
	} else if resumed := clock.convert(control.Resumed); r.due(resumed) {
		r.Next = resumed
	}
	return r.CronStatus, z, clock.now(), err
}

// Status returns the job's last and next run, as far as this member knows. It
// uses only the Session and Path fields, so any process can call it without
// knowing the schedule. It takes three local reads.
//
// Status returns [zk.ErrNoNode] if no instance has called Run yet, and a
// [*DecodeError] if the job's stored data cannot be decoded. It can also return
// the usual read errors.
func (c *Cron) Status(ctx context.Context) (status CronStatus, err error) {
	err = call.EachSession(ctx, c.Session, "cron status", c.Path, func(s *zk.Session) error {
		r, z, _, err := readCronStatus(ctx, s, c.Path)
		if err != nil {
			return err
		}
		if z.Stat.Czxid == 0 {
			return fault.OpError("cron status", c.Path, zk.ErrNoNode)
		}
		if r.unfinished() {
			leader, err := c.election().firstVisible(ctx, s)
			if err != nil {
				return err
			}
			r.Running = leaderOf(leader).Token == r.Token
		}
		status = r
		return nil
	})
	return status, err
}
