// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// jobJSON is a job. One that has ended has no name, data or times.
type jobJSON struct {
	Name     string            `json:"name,omitempty"`
	ID       string            `json:"id,omitempty"`
	Status   recipes.JobStatus `json:"status"`
	OrderKey string            `json:"orderKey,omitempty"`
	Priority int               `json:"priority,omitempty"`
	Data     *string           `json:"data,omitempty"`
	Encoding string            `json:"encoding,omitempty"`
	Created  time.Time         `json:"created,omitzero"`
	Due      time.Time         `json:"due,omitzero"`
	Claimed  bool              `json:"claimed"`
	Attempts int               `json:"attempts"`
	Error    string            `json:"error,omitempty"`
	Source   string            `json:"source,omitempty"`

	Result         *string `json:"result,omitempty"`
	ResultEncoding string  `json:"resultEncoding,omitempty"`
}

func showJob(job recipes.Job[[]byte]) jobJSON {
	j := jobJSON{
		Name: job.Name, ID: job.ID, Status: job.Status, OrderKey: job.OrderKey, Priority: job.Priority,
		Created: job.Created.UTC(), Due: job.Due.UTC(),
		Claimed: job.Claimed, Attempts: job.Attempts, Error: job.Error, Source: job.Source,
	}
	if job.Name != "" {
		j.Data, j.Encoding = showData(string(job.Data), "")
	}
	if len(job.Result) > 0 {
		j.Result, j.ResultEncoding = showData(string(job.Result), "")
	}
	return j
}

// openJob returns the queue and the id that the request is about.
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
	ctx, cancel := context.WithTimeout(c.r.Context(), leaderTimeout) // the read is linearizable
	defer cancel()
	job, err := q.Job(ctx, id)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, showJob(job))
}

func cancelJob(c *call) error {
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
