// SPDX-License-Identifier: Apache-2.0

package recipes

import "github.com/zk/zk"

// These are stored as a job's error, in place of what a limit has refused.
const (
	noRoomForResult = "the result was not stored"
	noRoomForError  = "no room for details"
)

// noRoomToClaim is the warning of a consumer that waits at a limit.
const noRoomToClaim = "no room to claim a job"

// writeWhatFits calls write with one choice after another, largest first, while
// tooBig is true of its error. write also gets the error of the choice before. Only
// consumers can make room in a queue, so no limit may stop them (Q-S18).
func writeWhatFits[C any](choices []C, tooBig func(error) bool, write func(c C, refusal error) error) (err error) {
	for _, c := range choices {
		if err = write(c, err); !tooBig(err) || zk.MaybeApplied(err) {
			break
		}
	}
	return err
}

// outcomes returns end, and what to store if it does not fit. The result goes
// first, then the error, and then the whole outcome.
func (e storedEntry) outcomes(end outcome) []outcome {
	choices := []outcome{end}
	if !e.record.keeps(end) {
		return choices
	}
	if end.Result != nil {
		choices = append(choices, outcome{Status: end.Status, Attempts: end.Attempts, Error: noRoomForResult})
	}
	return append(choices, outcome{Status: end.Status, Attempts: end.Attempts, Error: noRoomForError}, outcome{})
}
