// SPDX-License-Identifier: Apache-2.0

package state

// Replay applies one command from a log that is being read offline, without a
// running member. It returns the outcomes of the command's requests, or none if
// the command is a duplicate batch. The effects of the requests are discarded,
// so no watcher is notified.
//
// A ReqSweep does not list the znodes that it deletes, so Replay adds a Result
// with the path of each deleted znode to the sweep's outcome.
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

// Settle clears the fields in which the state reports the effects of applied
// requests, such as Changes and Ended. Call it after acting on those effects.
// It does not clear the Journal, which has its own Clear method.
func (s *State) Settle() {
	clear(s.Changes)
	s.Changes, s.Ended, s.Replaced, s.Taken, s.OverSoft, s.TTLs = s.Changes[:0], s.Ended[:0], nil, 0, "", 0
	s.RunsOut = ""
}
