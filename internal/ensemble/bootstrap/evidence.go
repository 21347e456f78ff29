// SPDX-License-Identifier: Apache-2.0

package bootstrap

// Evidence is what an instance knows of a peer, or of the members of one ensemble
// that it has found. A fact that it has no means to learn stays false.
type Evidence struct {
	// A list links the two, but that list may be stale.
	Listed bool // this instance's list has led to the peer
	Calls  bool // the peer's list leads to this instance, which has no log

	Vouched  bool // an earlier proof, or the word of one that has a proof, covers the peer
	SameList bool // both discover the same addresses
	Named    bool // the listed address means this very peer, and not its twin in another installation
	Settled  bool // the peer says that it has had its address for longer than a list can be stale
	Lasted   bool // the link has been seen for that long
	Several  bool // the list leads to two members of the peer's ensemble
	Only     bool // the peer is the only member that the list can lead to
}

// Proves reports whether the peer is of this installation, and not a stranger at
// a stale address (D70).
func (e Evidence) Proves() bool {
	switch {
	case e.Vouched, e.SameList:
		return true
	case e.Listed:
		return e.Named || e.Settled || e.Lasted || e.Several || e.Only
	}
	// What a caller says of itself does not show that its list is right about this instance.
	return e.Calls && e.Lasted
}

// NeedsTime reports whether the evidence proves nothing yet, but will if it lasts.
func (e Evidence) NeedsTime() bool {
	later := e
	later.Lasted = true
	return !e.Proves() && later.Proves()
}
