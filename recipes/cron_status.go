// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// CronStatus is what the ensemble stores about a Cron job. Its times are the
// ensemble's, in UTC, and zero if there is none. It is a plain value.
type CronStatus struct {
	Schedule string `json:"schedule,omitempty"` // its cron expression, or what its String method returns
	Location string `json:"location"`           // the name of the time zone

	// Next is the next tick. It is in the past while that is overdue, and zero
	// during a pause. After a pause it can be the time of the resume, until an
	// instance has worked out the next tick.
	Next time.Time `json:"next,omitzero"`

	Paused    bool `json:"-"` // by Cron.SetPaused
	Requested bool `json:"-"` // a run that Cron.RunNow has asked for is yet to begin

	// These describe the last run, which may still be running.
	Last     time.Time `json:"last,omitzero"`     // its tick
	Manual   bool      `json:"manual,omitempty"`  // see Tick.Manual
	Attempt  int       `json:"attempt,omitempty"` // 1 for the first attempt at that tick
	Runner   string    `json:"runner,omitempty"`  // the ids of its member and its session
	Token    zk.Token  `json:"token,omitempty"`   // its fencing token
	Started  time.Time `json:"started,omitzero"`
	Finished time.Time `json:"finished,omitzero"` // zero while it runs, or waits for a retry
	Error    string    `json:"error,omitempty"`   // why it failed, at most 1,024 bytes

	// Running says that the last run has not finished, and that its instance still
	// leads. It is not stored.
	Running bool `json:"-"`

	Succeeded time.Time `json:"succeeded,omitzero"` // when the last successful run finished
	Failures  int       `json:"failures,omitempty"` // how many runs have failed since then

	// Skipped counts the ticks that a policy has dropped. One outage or one long
	// run adds at most 10,000 for each policy.
	Skipped int64 `json:"skipped,omitempty"`
}

// unfinished reports whether the last run has started and has no outcome.
func (s *CronStatus) unfinished() bool { return s.Attempt > 0 && s.Finished.IsZero() }

// cronRecord is the data of PATH/cron-status.
type cronRecord struct {
	CronStatus

	// Cursor is the time up to which every tick has started or was skipped. It
	// never goes back, which is why no tick starts twice.
	Cursor time.Time `json:"cursor"`

	// Stops counts the attempts at Last that a graceful shutdown has interrupted.
	Stops int `json:"stops,omitempty"`
}

// readCronRecord returns the record of the job at path and its znode. Both are
// zero if there is none.
func readCronRecord(ctx context.Context, s *zk.Session, path string) (r cronRecord, z zk.Znode, err error) {
	z, err = peek(ctx, s, zkpath.Join(path, layout.CronStatus))
	if err != nil || z.Stat.Czxid == 0 {
		return r, z, err
	}
	if err = json.Unmarshal([]byte(z.Data), &r); err == nil && r.Cursor.IsZero() {
		err = errors.New("not the status of a cron job")
	}
	if err != nil {
		return cronRecord{}, z, &DecodeError{z.Path, z.Stat.Mzxid, err}
	}
	return r, z, nil
}

// readCronStatus returns the record's status as the control modifies it, and
// the record's znode. Running is not set.
func readCronStatus(ctx context.Context, s *zk.Session, path string) (CronStatus, zk.Znode, error) {
	// The start of a run clears its request. So the control is read before the
	// record, or a request could seem neither waiting nor begun.
	control, err := readCronControl(ctx, s, path)
	if err != nil {
		return CronStatus{}, zk.Znode{}, err
	}
	r, z, err := readCronRecord(ctx, s, path)
	r.Paused, r.Requested = control.Paused, control.Requested
	if r.Paused {
		r.Next = time.Time{}
	} else if r.due(control.Resumed) {
		r.Next = control.Resumed
	}
	return r.CronStatus, z, err
}

// Status returns the job's last and next run, as far as this member knows. It
// needs only Session and Path, so any process can ask. It costs three local
// reads. Errors: [zk.ErrNoNode] if no instance has called Run yet, [*DecodeError]
// for the stored data, and those of every read.
func (c *Cron) Status(ctx context.Context) (status CronStatus, err error) {
	err = eachSession(ctx, c.Session, "cron status", c.Path, func(s *zk.Session) error {
		r, z, err := readCronStatus(ctx, s, c.Path)
		if err != nil {
			return err
		}
		if z.Stat.Czxid == 0 {
			return opError("cron status", c.Path, zk.ErrNoNode)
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
