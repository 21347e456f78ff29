// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"slices"
	"strings"

	"github.com/zk/zk/internal/ensemble/bootstrap"
)

// Discover can lead to an ensemble member that is not proven to be of this
// installation. That member may belong to another installation, but it may also
// be the last member that has this service's data. The instance therefore
// stores the address at which it saw the member, and does not bootstrap.
//
// An unproven member keeps blocking the bootstrap even if it stops answering at
// the stored address. The instance concludes that the member is of another
// installation only if two things are true after any stale result of Discover
// must have expired: the member still runs at that address, and Discover no
// longer returns the address.

// unprovenMember is an ensemble member that this instance has seen, but that
// may be of another installation. It is stored as one value of the unproven
// marker.
type unprovenMember struct {
	addr, cluster string
	ids           []string // the IDs of all members of that member's ensemble
}

func (u unprovenMember) String() string {
	return strings.Join(append([]string{u.addr, u.cluster}, u.ids...), "\n")
}

func parseUnprovenMember(text string) (u unprovenMember) {
	u.addr, text, _ = strings.Cut(text, "\n")
	u.cluster, text, _ = strings.Cut(text, "\n")
	u.ids = strings.Split(text, "\n")
	return u
}

// met returns the same member IDs as bootstrapper.met, plus those of the
// ensembles that are not proven to be of this installation.
func (d *discovery) met() []string {
	ids := d.boot.met()
	for _, text := range d.node.markers.unproven.get() {
		ids = union(ids, parseUnprovenMember(text).ids)
	}
	return ids
}

// noteEnsembles stores the ensembles that one round of probes has found, and
// forgets those that no longer need to block a bootstrap. complete is true if
// the round's lookup succeeded.
func (d *discovery) noteEnsembles(probes []bootstrap.Probe, complete bool) {
	if d.node.lastIndex() > 0 {
		return
	}
	unproven, ours := slices.Clone(d.node.markers.unproven.get()), slices.Clone(probes)
	ensembles := bootstrap.Ensembles(probes)
	for cluster, members := range ensembles {
		if !d.confirms(members, len(ensembles) == 1) {
			ids := bootstrap.Met(nil, bootstrap.Answers(members))
			unproven = append(unproven, unprovenMember{members[0].Addr, cluster, ids}.String())
			ours = slices.DeleteFunc(ours, func(p bootstrap.Probe) bool { return p.Instance.Cluster == cluster })
		}
	}
	d.boot.noteEnsemble(bootstrap.Answers(ours), true)
	// This instance stores the members that it has seen but that are not proven
	// to be of this installation. Those records only serve to block a
	// bootstrap. If this round has found an ensemble, no bootstrap can follow
	// anyway, so look for obsolete records only if it has found none.
	if len(ensembles) == 0 {
		answers := bootstrap.Answers(probes)
		answers[d.node.cfg.ID] = bootstrap.Status{}
		unproven = slices.DeleteFunc(unproven, func(text string) bool {
			u := parseUnprovenMember(text)
			return len(bootstrap.Met(u.ids, answers)) == 0 || complete && d.isStranger(u)
		})
	}
	d.node.markers.unproven.update(func([]string) []string { return union(unproven) })
}

func (d *discovery) isStranger(u unprovenMember) bool {
	if d.lists(u.addr) {
		return false
	}
	ctx, cancel := d.node.load.WithTimeout(d.node.life.ctx, probeTimeout)
	defer cancel()
	p := d.peers.probe(ctx, u.addr, []byte{onlyLooks})
	e := bootstrap.Evidence{Listed: p.Instance.Cluster == u.cluster, Settled: p.Settled}
	d.peers.observe(&e, identityOf(&p))
	// If the member has had this address for longer than a lookup can be stale,
	// it is of another installation. Had it been one of ours, Discover would
	// return its address by now.
	return e.Proves()
}
