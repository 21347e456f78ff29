// SPDX-License-Identifier: Apache-2.0

package state

// Replay applies a command from a log that is read offline, and returns the
// outcomes of its requests, or none for a duplicate batch. It discards the
// effects, so no watcher is notified.
func (s *State) Replay(data []byte, st Stamp) ([]Outcome, error) {
	defer s.Settle()
	if len(data) > 0 && data[0] == CommandEpoch {
		e, err := ReadEpoch(data)
		if err == nil {
			s.OpenEpoch(e, st)
		}
		return nil, err
	}
	f, err := ReadBatch(data)
	if err != nil {
		return nil, err
	}
	s.Advance(st)
	if !s.Begin(&f) {
		return nil, nil
	}
	outcomes := make([]Outcome, 0, len(f.Requests))
	for _, raw := range f.Requests {
		if Restores(raw) {
			if err := s.Prepare(); err != nil {
				return nil, err
			}
		}
		outcomes = append(outcomes, s.Apply(raw, f.Origin, st))
		s.Settle()
	}
	s.Keep(&f, outcomes)
	return outcomes, nil
}

// Settle forgets the effects of what was applied.
func (s *State) Settle() {
	clear(s.Changes)
	s.Changes, s.Ended, s.Replaced, s.Taken, s.OverSoft, s.TTLs = s.Changes[:0], s.Ended[:0], nil, 0, "", 0
}
