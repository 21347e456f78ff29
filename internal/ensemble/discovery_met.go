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
// Such an unproven member keeps blocking the bootstrap even if it stops
// answering at the stored address. To conclude that the member is of another
// installation, the instance first waits until any stale result of Discover
// must have expired. It then requires that the member still runs at the stored
// address, and that Discover no longer returns that address.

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
	// Drop the obsolete records of members that were seen earlier, but never
	// proven to be of this installation. The records only serve to block a
	// bootstrap. It is therefore enough to check them in a round that has found
	// no ensemble, because no other round can lead to a bootstrap.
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
	// Discover does not return the member's address. If the member has had that
	// address for longer than a lookup can be stale, it is of another
	// installation. If it were one of ours, Discover would have listed it by
	// now.
	return e.Proves()
}
