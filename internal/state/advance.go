// SPDX-License-Identifier: Apache-2.0

package state

const (
	// ElevenDigits is the first sequence number that ZooKeeper's clients misread.
	ElevenDigits = 10_000_000_000

	// fewNumbersLeft is the sequence number from which members warn of that.
	fewNumbersLeft = ElevenDigits / 5 * 4

	// MaxAdvance is the highest number that a sequence counter can be advanced
	// to. Before FormatCounters it is ElevenDigits.
	MaxAdvance = 1_000_000_000_000_000
)

// HasAdvance reports whether one of ops is an Advance, which needs
// FormatAdvance.
func HasAdvance(ops []Op) bool {
	for i := range ops {
		if ops[i].Kind == Advance {
			return true
		}
	}
	return false
}

// checkAdvance requires the permission that raises the counter one child at a
// time (DM-135).
func (s *State) checkAdvance(d *draft, o *Op, sess *Session) (step, Code) {
	if d.bounds.BadPath(o.Path) != "" || Reserved(o.Path) || o.N < 0 || o.N > MaxAdvance ||
		o.N > ElevenDigits && s.Format < FormatCounters {
		return step{}, ErrBadArguments
	}
	n, ok := d.get(o.Path)
	switch {
	case !ok:
		return step{}, ErrNoNode
	case !n.acl.Allows(PermCreate, sess.IDs):
		return step{}, ErrNoAuth
	case n.kind == nodeEphemeral:
		return step{}, ErrNoChildrenForEphemerals
	}
	n.creates = max(n.creates, o.N)
	d.put(o.Path, n)
	return step{op: o, path: o.Path}, 0
}

// advance gives the next sequential child of n at least the number next.
func (t *tree) advance(n *Znode, next int64) {
	if next > n.extra().creates {
		t.update(n, func() { n.ownExtra().creates = next })
	}
}
