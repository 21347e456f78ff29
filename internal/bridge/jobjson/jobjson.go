// SPDX-License-Identifier: Apache-2.0

// Package jobjson defines the JSON in which the REST API and zkctl show queue
// jobs and cron schedules. It also has the rest of the code that the REST API
// and zkctl share for inspecting and managing queues.
package jobjson

import (
	"encoding/json"
	"time"

	"github.com/zk/zk/recipes"
)

// Job is the JSON form of a queue's job. A job that has ended has no name, data
// or times.
type Job struct {
	Name     string            `json:"name,omitempty"`
	ID       string            `json:"id,omitempty"`
	Status   recipes.JobStatus `json:"status"`
	Kind     string            `json:"kind,omitempty"`
	Tenant   string            `json:"tenant,omitempty"`
	OrderKey string            `json:"orderKey,omitempty"`
	Priority int               `json:"priority,omitempty"`
	Data     *string           `json:"data,omitempty"`
	Encoding string            `json:"encoding,omitempty"`
	Created  time.Time         `json:"created,omitzero"`
	Enqueued time.Time         `json:"enqueued,omitzero"`
	Due      time.Time         `json:"due,omitzero"`
	Claimed  bool              `json:"claimed"`
	Runner   string            `json:"runner,omitempty"`
	Started  time.Time         `json:"started,omitzero"`
	Attempts int               `json:"attempts"`
	Error    string            `json:"error,omitempty"`
	Source   string            `json:"source,omitempty"`

	Result         *string `json:"result,omitempty"`
	ResultEncoding string  `json:"resultEncoding,omitempty"`
}

// Of converts job to its JSON form. It calls show to turn the job's data and
// its result into text. show returns the text, and the name of the encoding
// that it has used.
func Of(job recipes.Job[[]byte], show func(data string) (text *string, encoding string)) Job {
	j := Job{
		Name: job.Name, ID: job.ID, Status: job.Status, OrderKey: job.OrderKey, Priority: job.Priority,
		Created: job.Created.UTC(), Enqueued: job.Enqueued.UTC(), Due: job.Due.UTC(),
		Kind: Kind(job.Data), Tenant: job.Tenant, Runner: job.Runner, Started: job.Started.UTC(),
		Claimed: job.Claimed, Attempts: job.Attempts, Error: job.Error, Source: job.Source,
	}
	if job.Name != "" {
		j.Data, j.Encoding = show(string(job.Data))
	}
	if len(job.Result) > 0 {
		j.Result, j.ResultEncoding = show(string(job.Result))
	}
	return j
}

// Kind returns NAME if data is a JSON object of the form {"kind": NAME, ...},
// and "" otherwise.
func Kind(data []byte) (kind string) {
	fields, err := recipes.JSON[map[string]json.RawMessage]{}.Decode(data)
	if err != nil || json.Unmarshal(fields["kind"], &kind) != nil {
		return ""
	}
	return kind
}
