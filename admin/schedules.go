// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"net/http"

	"github.com/zk/zk/internal/bridge/jobjson"
	"github.com/zk/zk/recipes"
)

// openSchedule returns the scheduled job that the request's path refers to.
func openSchedule(c *call) (*recipes.Cron, error) {
	path, s, err := c.pathAndSession()
	if err != nil {
		return nil, err
	}
	return recipes.NewCron(s.WithParentACL(), path, nil), nil
}

func getSchedule(c *call) error {
	job, err := openSchedule(c)
	if err != nil {
		return err
	}
	st, err := job.Status(c.r.Context())
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, jobjson.ScheduleOf(st))
}

// patchSchedule pauses or resumes a scheduled job.
func patchSchedule(c *call) error {
	job, err := openSchedule(c)
	if err != nil {
		return err
	}
	var body struct {
		Paused *bool `json:"paused"`
	}
	if err := c.decodeBody(&body); err != nil {
		return err
	}
	if body.Paused == nil {
		return badRequest(`the body needs "paused": true or false`)
	}
	return c.writeNoContent(job.SetPaused(c.r.Context(), *body.Paused))
}

// runSchedule requests an extra run of a scheduled job, and responds without
// waiting for the run.
func runSchedule(c *call) error {
	job, err := openSchedule(c)
	if err != nil {
		return err
	}
	if err := c.rejectBody(); err != nil {
		return err
	}
	if err := job.RunNow(c.r.Context()); err != nil {
		return err
	}
	c.w.WriteHeader(http.StatusAccepted)
	return nil
}
