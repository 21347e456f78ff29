// SPDX-License-Identifier: Apache-2.0

package jobjson

import (
	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Schedule is the JSON form in which the status of a cron job is shown to
// users. The JSON encoding of CronStatus itself is the format that the ensemble
// stores. To show some fields differently without changing that format,
// Schedule embeds CronStatus and shadows those fields.
type Schedule struct {
	recipes.CronStatus
	Token     struct{} `json:"token,omitzero"`         // hides the stored field
	Fencing   zk.Token `json:"fencingToken,omitempty"` // in decimal, like $ZK_TOKEN
	Running   bool     `json:"running"`
	Paused    bool     `json:"paused"`
	Requested bool     `json:"requested"`

	// TimeAheadMs is zk.Session.TimeAhead. It is set only in the REST API's
	// list of recipes, whose reader compares the next tick with the ensemble's
	// time.
	TimeAheadMs int64 `json:"timeAheadMs,omitempty"`
}

// ScheduleOf converts the status of a cron job to its JSON form.
func ScheduleOf(st recipes.CronStatus) Schedule {
	return Schedule{CronStatus: st, Fencing: st.Token, Running: st.Running, Paused: st.Paused, Requested: st.Requested}
}
