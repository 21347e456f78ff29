// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"encoding/json"
	"time"

	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/clock"
)

// repair removes what the damaged clock has left in rec (see
// [clock.DamagedTime]), and reports whether there was any damage. written is the
// Mtime of the status znode, and now is the ensemble's time.
//
// A repaired record has no cursor, like the record of a new job, so the job
// continues with its first tick in the future.
func (rec *cronRecord) repair(written, now time.Time) (damaged bool) {
	for _, t := range []*time.Time{&rec.Started, &rec.Finished, &rec.Succeeded} {
		if clock.DamagedTime(*t, written, now) {
			*t, damaged = written.UTC(), true
		}
	}
	if !damaged && !clock.DamagedTime(latest(rec.Last, latest(rec.Cursor, rec.Rewound)), written, now) {
		return false
	}
	rec.Cursor, rec.Next, rec.Rewound = time.Time{}, time.Time{}, time.Time{}
	// Forget a run whose tick is still to come, so that it is not retried, and
	// does not suppress the ticks before it. With CatchUp, that tick can be at
	// any distance. An interrupted run of a past tick is retried as usual.
	if rec.Last.After(now) {
		*rec = cronRecord{CronStatus: CronStatus{
			Error: rec.Error, Succeeded: rec.Succeeded, Failures: rec.Failures, Skipped: rec.Skipped,
		}}
	}
	return true
}

// repairControl replaces a damaged end of the job's last pause with the present.
// It stores the repair, because a leader of an earlier release would otherwise
// drop all ticks up to the damaged time again.
func (r *cronRunner) repairControl(ctx context.Context, h *Held, control cronControl) error {
	control.Resumed = h.Session().Now().UTC()
	data, err := json.Marshal(control)
	if err != nil {
		return err
	}
	if _, err := cas.Replace(ctx, h.Fenced(), control.znode, data); err != nil {
		return err
	}
	r.logRepair(control.znode.Path)
	return nil
}

func (r *cronRunner) logRepair(znode string) {
	r.log.Warn("cron job was damaged by a clock in the year 2262, and continues from the present", "znode", znode)
}
