// SPDX-License-Identifier: Apache-2.0

package bootstrap

// Evidence holds the facts from which an instance decides whether a peer
// belongs to the same installation. It describes either a single peer, or the
// members that were found of one ensemble. A fact that the instance has no way
// to learn stays false.
//
// In the field comments, a list is the set of addresses that an instance was
// configured with or has discovered. A list is stale if one of its addresses
// now leads to an instance of another installation, for example because of a
// cached DNS answer.
type Evidence struct {
	// Listed and Calls say that the list of one instance leads to the other.
	// That alone is no proof, because the list may be stale.
	Listed bool // this instance's list has led to the peer
	Calls  bool // the peer's list leads to this instance, which has no log

	Vouched  bool // the peer was proven earlier, or an instance that has a proof vouches for it
	SameList bool // both discover the same addresses
	Named    bool // the listed address identifies this peer, and not a namesake in another installation
	Settled  bool // the peer says that it has had its address for longer than a list can be stale
	Lasted   bool // a list has been seen to link the two for longer than a list can be stale
	Several  bool // the list leads to two members of the peer's ensemble
	Only     bool // the peer is the only member that the list can lead to
}

// Proves reports whether the evidence shows that the peer belongs to this
// installation, and is not an instance of another installation that was reached
// through a stale address (D70).
func (e Evidence) Proves() bool {
	switch {
	case e.Vouched, e.SameList:
		return true
	case e.Listed:
		return e.Named || e.Settled || e.Lasted || e.Several || e.Only
	}
	// This instance has not found the peer through its own address list, but
	// the peer may have found this instance. The only proof in that case is
	// that the peer has kept calling for longer than an address list can be
	// stale. Nothing that the peer says about itself can show that its list is
	// current.
	return e.Calls && e.Lasted
}

// NeedsTime reports whether the evidence is no proof yet, but would become one
// if Lasted were true.
func (e Evidence) NeedsTime() bool {
	later := e
	later.Lasted = true
	return !e.Proves() && later.Proves()
}
