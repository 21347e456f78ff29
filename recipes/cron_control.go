// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// cronControl is the data of PATH/cron-control: what operators have asked for.
// It is not a part of the status, so that a frequent job cannot starve their
// writes, and those cannot cost a run its outcome.
type cronControl struct {
	Paused    bool      `json:"paused,omitempty"`
	Resumed   time.Time `json:"resumed,omitzero"`    // the end of the last pause
	Requested bool      `json:"requested,omitempty"` // by RunNow; the start of a run clears it

	znode zk.Znode // where the control is stored; Czxid is 0 if there is none
}

func decodeCronControl(z zk.Znode) (cronControl, error) {
	c := cronControl{znode: z}
	if z.Stat.Czxid == 0 {
		return c, nil
	}
	if err := json.Unmarshal([]byte(z.Data), &c); err != nil {
		return cronControl{}, &DecodeError{z.Path, z.Stat.Mzxid, err}
	}
	return c, nil
}

func readCronControl(ctx context.Context, s *zk.Session, path string) (cronControl, error) {
	z, err := peek(ctx, s, zkpath.Join(path, layout.CronControl))
	if err != nil {
		return cronControl{}, err
	}
	return decodeCronControl(z)
}

// startOps returns the operations that go with the start of an attempt. They
// fail if c has changed, so nothing starts once a pause is acknowledged. A
// first attempt also clears the request, which is thus served exactly once.
func (c cronControl) startOps(first bool) ([]zk.Op, error) {
	z := c.znode
	if z.Stat.Czxid == 0 {
		return []zk.Op{zk.OpCheckAbsent(z.Path)}, nil
	}
	ops := unchangedOps(z.Path, zk.Token(z.Stat.Czxid), z.Stat.Version)
	if !first || !c.Requested {
		return ops, nil
	}
	c.Requested = false
	data, err := json.Marshal(c)
	return append(ops, zk.OpSet(z.Path, data, z.Stat.Version)), err
}

// SetPaused pauses or resumes the job on all instances. A run that has begun
// continues. No other begins until the job is resumed, except by [Cron.RunNow]. The
// ticks that have not begun by then are dropped, even with CatchUp, and do not
// count as skipped. A pause is stored, so it outlasts restarts. It works in a full
// tree too.
//
// It needs only Session and Path, so any process can call it. It is idempotent,
// and costs at most one write. Errors: [zk.ErrNoNode] if no instance has called
// Run yet; [zk.ErrUnimplemented] for a pause while an instance runs a release that
// would ignore it; [*DecodeError] for the stored data; and those of every write.
func (c *Cron) SetPaused(ctx context.Context, paused bool) error {
	return c.changeControl(ctx, "cron set paused", paused, func(control *cronControl, now time.Time) {
		if control.Paused && !paused {
			control.Resumed = now
		}
		control.Paused = paused
	})
}

// RunNow asks for an extra run, and returns without waiting for it. It works
// during a pause too, and does not move the schedule. The run's Tick is Manual,
// and its Time is when it begins. Overlap and MaxAttempts apply as to any run.
//
// The request is stored until a run begins, so it waits for a run in progress,
// or for an instance to start. That one run serves all calls so far. If a tick
// is due by then, the tick is that run.
//
// It needs only Session and Path. Its cost and errors are those of [Cron.SetPaused]
// for a pause.
func (c *Cron) RunNow(ctx context.Context) error {
	return c.changeControl(ctx, "cron run now", true, func(control *cronControl, _ time.Time) {
		control.Requested = true
	})
}

// changeControl edits the job's control. needsAll says that the change is
// refused unless all instances obey it.
func (c *Cron) changeControl(ctx context.Context, op string, needsAll bool, edit func(*cronControl, time.Time)) error {
	return eachSession(ctx, c.Session, op, c.Path, func(s *zk.Session) error {
		_, err := change(ctx, s, zkpath.Join(c.Path, layout.CronControl), func(z zk.Znode) ([]byte, bool, error) {
			stored, err := decodeCronControl(z)
			if err == nil {
				err = c.checkControllable(ctx, s, op, needsAll)
			}
			if err != nil {
				return nil, false, err
			}
			control := stored
			edit(&control, s.Now().UTC())
			data, err := json.Marshal(control)
			return data, control != stored, err
		})
		return err
	})
}

func (c *Cron) checkControllable(ctx context.Context, s *zk.Session, op string, needsAll bool) error {
	_, found, err := s.Exists(ctx, zkpath.Join(c.Path, layout.CronStatus))
	switch {
	case err != nil:
		return err
	case !found:
		return opError(op, c.Path, zk.ErrNoNode)
	case !needsAll:
		return nil
	}
	runners, err := c.runners(ctx, s)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(runners, func(r Contender) bool { return !isCronRank(string(r.Data)) }); i >= 0 {
		why := "the instance with session " + runners[i].Session.String() + " runs an older release: upgrade it first"
		return &zk.Error{Op: op, Path: c.Path, Code: zk.ErrUnimplemented, Err: errors.New(why)}
	}
	return nil
}

// runners lists the instances that run the job, the leader first.
func (c *Cron) runners(ctx context.Context, s *zk.Session) ([]Contender, error) {
	return NewElection(s, zkpath.Join(c.Path, layout.CronRunners)).Candidates(ctx)
}
