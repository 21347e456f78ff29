// SPDX-License-Identifier: Apache-2.0

package ensemble

// logEnd is the last entry of a log.
type logEnd struct{ index, term uint64 }

func (n *node) logEnd() logEnd {
	index, term := n.store.Last()
	return logEnd{index, term}
}

// newerThan reports whether a voter with this log refuses a candidate with the other.
func (e logEnd) newerThan(other logEnd) bool {
	return e.term > other.term || e.term == other.term && e.index > other.index
}
