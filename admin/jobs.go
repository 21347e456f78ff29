// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"net/http"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/jobjson"
	"github.com/zk/zk/recipes"
)

func showJob(job recipes.Job[[]byte]) jobjson.Job {
	return jobjson.Of(job, func(data string) (*string, string) { return showData(data, "") })
}

// openJob returns the queue and the job ID that the request refers to.
func openJob(c *call) (q *rawQueue, id string, err error) {
	if !c.query.Has("id") {
		return nil, "", badRequest("the parameter id is missing")
	}
	q, err = openQueue(c)
	return q, c.query.Get("id"), err
}

func getJob(c *call) error {
	q, id, err := openJob(c)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.r.Context(), leaderTimeout) // a linearizable read needs a leader
	defer cancel()
	job, err := q.Job(ctx, id)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, showJob(job))
}

func cancelJob(c *call) error {
	switch {
	case oneIf(c.query.Has("id"))+oneIf(c.query.Has("job"))+oneIf(c.query.Has("tenant")) > 1:
		return badRequest("the parameters id, job and tenant exclude each other")
	case c.query.Has("tenant"):
		return cancelTenant(c)
	case c.query.Has("job"):
		return cancelNamedJob(c)
	}
	q, id, err := openJob(c)
	if err != nil {
		return err
	}
	if err := c.rejectBody(); err != nil {
		return err
	}
	canceled, err := q.Cancel(c.r.Context(), id)
	if err == nil && !canceled {
		why := errors.New("no unfinished job has this id")
		err = &zk.Error{Op: "cancel job", Path: q.Path, Code: zk.ErrNoNode, Err: why}
	}
	return c.writeNoContent(err)
}

// cancelNamedJob cancels one job of a tenant, which needs no ID.
func cancelNamedJob(c *call) error {
	q, err := openQueue(c)
	if err != nil {
		return err
	}
	if err := c.rejectBody(); err != nil {
		return err
	}
	return c.writeNoContent(jobjson.Cancel(c.r.Context(), q, c.query.Get("job")))
}
