// SPDX-License-Identifier: Apache-2.0

package ensemble

// logEnd identifies the last entry of a log.
type logEnd struct{ index, term uint64 }

func (n *node) logEnd() logEnd {
	index, term := n.store.Last()
	return logEnd{index, term}
}

// newerThan reports whether a log that ends at e is more up to date than one
// that ends at other. A voter rejects a candidate whose log is less up to date
// than its own.
func (e logEnd) newerThan(other logEnd) bool {
	return e.term > other.term || e.term == other.term && e.index > other.index
}
