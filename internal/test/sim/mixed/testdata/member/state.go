// SPDX-License-Identifier: Apache-2.0

package member

import (
	"fmt"
	"strings"

	"github.com/zk/zk/internal/state"
)

// NewestFormat is that of the release.
const NewestFormat = state.NewestFormat

// NewMachine returns a function that applies a request to a state in that format. It
// returns the request's encoded outcome, and a text with the digest, the events and the edits.
func NewMachine(format uint64) func(request []byte, now int64) (outcome []byte, effects string) {
	s := state.New()
	s.Journal.On = true
	return func(request []byte, now int64) ([]byte, string) {
		stamp := state.Stamp{Now: now, Format: format, Quota: true}
		s.Advance(stamp)
		out := s.Apply(request, "m", stamp)
		var effects strings.Builder
		fmt.Fprintln(&effects, s.Checkpoint())
		for i := range s.Changes {
			s.Changes[i].Each(func(c state.Change) { fmt.Fprintln(&effects, c.Kind, c.Path, c.ACL.Entries()) })
		}
		for i := range s.Journal.Edits {
			s.Journal.Edits[i].Each("/", func(e *state.Edit) { fmt.Fprintln(&effects, e.Kind, e.Path, e.Data, e.Stat) })
		}
		s.Changes = nil
		s.Journal.Clear(0)
		return state.AppendOutcome(nil, &out), effects.String()
	}
}
