// SPDX-License-Identifier: Apache-2.0

package state

// Replay applies a command from a log that is read offline, and returns the
// outcomes of its requests, or none for a duplicate batch. It discards the
// effects, so no watcher is notified. A sweep names no znodes, so its outcome gets
// a step for each that it has deleted.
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
	var outcomes, shown []Outcome
	for _, raw := range f.Requests {
		if Restores(raw) {
			if err := s.Prepare(); err != nil {
				return nil, err
			}
		}
		out := s.Apply(raw, f.Origin, st)
		outcomes = append(outcomes, out)
		if Sweeps(raw) {
			for _, path := range s.DeletedPaths() {
				out.Steps = append(out.Steps, Result{Path: path})
			}
		}
		shown = append(shown, out)
		s.Settle()
	}
	s.Keep(&f, outcomes)
	return shown, nil
}

// Settle forgets the effects of what was applied.
func (s *State) Settle() {
	clear(s.Changes)
	s.Changes, s.Ended, s.Replaced, s.Taken, s.OverSoft, s.TTLs = s.Changes[:0], s.Ended[:0], nil, 0, "", 0
	s.RunsOut = ""
}
