// SPDX-License-Identifier: Apache-2.0

package queue

import "github.com/zk/zk/recipes/internal/call"

// noRoomToClaim is the warning that a consumer logs while a limit, such as a
// quota, keeps it from claiming a job.
const noRoomToClaim = "no room to claim a job"

// noRoomForDelay is the warning that Work logs when a limit has rejected the
// write that delays a job.
const noRoomForDelay = "job is returned without its delay, because there is no room"

// outcomes returns the choices for call.WriteWhatFits when a job ends. The first
// choice is end itself. The smaller fallbacks drop the result, then the error
// text, and finally the whole outcome.
func (e storedEntry) outcomes(end outcome) []outcome {
	choices := []outcome{end}
	if !e.record.keeps(end) {
		return choices
	}
	if end.Result != nil {
		choices = append(choices, outcome{Status: end.Status, Attempts: end.Attempts, Error: call.NoRoomForResult})
	}
	return append(choices, outcome{Status: end.Status, Attempts: end.Attempts, Error: call.NoRoomForError}, outcome{})
}
