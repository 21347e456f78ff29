// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"slices"
	"strings"

	"github.com/zk/zk/internal/ensemble/bootstrap"
)

// A member that Discover has led to, but that may be a stranger, could also be the last
// one with this service's data. So the instance stores where it has seen that member, and
// does not bootstrap. Silence there proves nothing. It is a stranger only if it still
// runs there when the list has had the time to be right, and the list lacks it.

// unprovenMember is one value of the marker unproven.
type unprovenMember struct {
	addr, cluster string
	ids           []string // of all members of its ensemble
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

// met is bootstrapper.met, with the ensembles that may be strangers.
func (d *discovery) met() []string {
	ids := d.boot.met()
	for _, text := range d.node.markers.unproven.get() {
		ids = union(ids, parseUnprovenMember(text).ids)
	}
	return ids
}

// noteEnsembles stores the ensembles that one round has met. complete says that the lookup has succeeded.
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
	if len(ensembles) == 0 { // only then could a bootstrap follow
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
	return e.Proves() // a list that is right would lead there
}
