// SPDX-License-Identifier: Apache-2.0

package state

import "github.com/zk/zk/internal/util/codec"

// Recovery describes the recovery of an ensemble that has lost its quorum. It
// is part of the Epoch with which the surviving members continue the log (D55).
//
// The lost voters may have acknowledged writes that are missing from the
// survivors' log. Applying a Recovery therefore ends all sessions, and skips
// the zxids that those writes may have used.
type Recovery struct {
	Clock int64    // the survivors' current time, in milliseconds
	Lease int64    // how long to wait for sessions that only the lost members knew, in milliseconds
	Lost  []string // the IDs of the members that the next configuration leaves out
}

func (r *Recovery) append(b []byte) []byte {
	if r == nil {
		return b
	}
	return AppendIDs(codec.AppendVarint(codec.AppendVarint(b, r.Clock), r.Lease), r.Lost)
}

func readRecovery(r *codec.Reader) *Recovery {
	if r.Len() == 0 {
		return nil
	}
	return &Recovery{r.Varint(), r.Varint(), ReadIDs(r)}
}

// AppendIDs encodes a list of member IDs.
func AppendIDs(b []byte, ids []string) []byte {
	b = codec.AppendUvarint(b, uint64(len(ids)))
	for _, id := range ids {
		b = codec.AppendString(b, id)
	}
	return b
}

// ReadIDs decodes a list of member IDs that AppendIDs has encoded.
func ReadIDs(r *codec.Reader) (ids []string) {
	for range r.Count(1) {
		ids = append(ids, r.String())
	}
	return ids
}

// resume applies a recovery from a lost quorum. It starts a new range of zxids,
// and ends all sessions at the first zxid of that range.
//
// The placeholder lease that resume adds starts to run when the new leader
// takes office, because no survivor knows when the old quorum stopped.
func (s *State) resume(r *Recovery) {
	first := zxidAt(r.Clock)
	if used := max(s.Zxid, zxidAt(s.Now)); first <= used { // the survivors' clocks are behind the log
		first = used + restoreSkip
	}
	s.history = history{joinRanges(s.ranges()), first, s.Term}
	s.Zxid = first + 1

	s.lapsing = s.lapseAll()
	for sess, ok := btreeOf(s.sessions).Min(); ok; sess, ok = btreeOf(s.sessions).Min() {
		s.close(sess)
	}
	// The log entries that were lost with the voters may have opened sessions
	// that this state does not know. The owners of those sessions may still
	// rely on their leases, so add one placeholder lease that stands for all of
	// them. No new session can be opened until the placeholder has run out,
	// because it has no owner that could release it early.
	btreeOf(s.lapsing).ReplaceOrInsert(&Session{ID: s.nextSessionID(), Timeout: r.Lease, AttachZxid: s.Zxid})

	// Clear the addresses of the lost members. A member without an address is
	// not marked as removed when it leaves the configuration. To see why that
	// matters, suppose that a recovery is run on both sides of a network
	// partition. If each side marked the other side's members as removed, both
	// sides would stop when the partition healed.
	for _, id := range r.Lost {
		if m := s.Member(id); m != nil {
			m.Addr = ""
		}
	}
}
