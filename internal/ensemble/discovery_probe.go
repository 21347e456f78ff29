// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"errors"
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/state"
)

// This file decides whom discovery probes, and how. The probes of a whole fleet
// must grow with its size, not with the square of it.

const (
	// probeTimeout is when an address counts as silent.
	probeTimeout = time.Second

	// fleetProbeTimeout is the same among many addresses. A fleet that starts is
	// short of processors, and each silent address leads to more probes.
	fleetProbeTimeout = 4 * time.Second
)

// discoveryAnswer follows the status in the response to kindBootstrap. Without Discover it says only settled.
type discoveryAnswer struct {
	endorses bootstrap.Endorsement
	report   bootstrap.Report
	unproven bool // the caller may be of another installation
	settled  bool
}

func appendDiscoveryAnswer(b []byte, a discoveryAnswer) []byte {
	b = appendReport(appendEndorsement(b, a.endorses), a.report)
	return codec.AppendBool(codec.AppendBool(b, a.unproven), a.settled)
}

func readDiscoveryAnswer(r *codec.Reader) (a discoveryAnswer) {
	a.endorses = bootstrap.Endorsement{Ticket: r.String(), Addr: r.String(), MayVote: r.Bool()}
	if r.Len() > 0 {
		a.report = readReport(r)
	}
	a.unproven = r.Len() > 0 && r.Bool() // an earlier release cannot compare lists, and is trusted
	a.settled = r.Len() > 0 && r.Bool()
	return a
}

func appendEndorsement(b []byte, e bootstrap.Endorsement) []byte {
	return codec.AppendBool(codec.AppendString(codec.AppendString(b, e.Ticket), e.Addr), e.MayVote)
}

func appendReport(b []byte, r bootstrap.Report) []byte {
	b = codec.AppendString(codec.AppendBool(codec.AppendString(b, r.Ensemble), r.Prevails), r.Leader)
	return state.AppendIDs(codec.AppendString(b, r.Reason), r.Covers)
}

func readReport(r *codec.Reader) bootstrap.Report {
	report := bootstrap.Report{Ensemble: r.String(), Prevails: r.Bool(), Leader: r.String(), Reason: r.String()}
	report.Covers = state.ReadIDs(r)
	if r.Err() != nil {
		return bootstrap.Report{}
	}
	return report
}

// report is what this instance tells those that probe it.
func (d *discovery) report(outnumbered bool) (r bootstrap.Report) {
	if d.node.lastIndex() > 1 {
		r.Ensemble, r.Prevails = d.peers.cluster(), !outnumbered
		if leader := d.node.leader(); leader != "" {
			r.Leader = d.peers.lastAddr(leader)
		}
		return r
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.endorsesSelf() {
		r.Covers, r.Reason = d.covers, d.reason
	}
	return r
}

// lookUp returns the addresses that Discover finds, and all that are worth a
// probe. The endorsed instance comes first, or the next one to endorse. The order
// of the rest is random but lasts, so that one round can use the connections of the last.
func (d *discovery) lookUp() (discovered, addrs []string, err error) {
	n := d.node
	discovered, err = d.discover()
	d.mu.Lock()
	d.dropOldLocked()
	addrs = slices.AppendSeq(slices.Clone(discovered), maps.Keys(d.named))
	for addr, c := range d.callers {
		if c.proven {
			addrs = append(addrs, addr)
		}
	}
	d.mu.Unlock()
	slices.SortFunc(addrs, func(a, b string) int {
		return cmp.Compare(maphash.String(d.order, a), maphash.String(d.order, b))
	})
	listed := map[string]bool{"": true, n.cfg.Advertise: true}
	return discovered, slices.DeleteFunc(slices.Insert(addrs, 0, d.own.Addr, d.lead), func(addr string) (again bool) {
		again, listed[addr] = listed[addr], true
		return again
	}), err
}

// probeWave probes addresses at once. known is how many there are in all.
func (d *discovery) probeWave(addrs []string, known int) []bootstrap.Probe {
	timeout, fleet := probeTimeout, known > bootstrap.Few
	if fleet {
		timeout = fleetProbeTimeout
	}
	ctx, cancel := d.node.load.WithTimeout(d.node.life.ctx, timeout)
	defer cancel()
	probes, request := make([]bootstrap.Probe, len(addrs)), d.probeRequest()
	var all sync.WaitGroup
	var found sync.Once
	for i, addr := range addrs {
		all.Go(func() {
			probes[i] = d.probe(ctx, addr, request)
			d.checkAdvertised(&probes[i], timeout)
			if fleet && probes[i].Prevails {
				found.Do(func() { time.AfterFunc(probeTimeout, cancel) }) // silent addresses must not hold up a join
			}
		})
	}
	all.Wait()
	return d.vet(probes)
}

// probeRound is one round of an instance without a log. The error says that the
// result may be incomplete or stale.
func (d *discovery) probeRound() (probes []bootstrap.Probe, err error) {
	discovered, addrs, err := d.lookUp()
	d.mu.Lock()
	d.covers = addrs
	d.mu.Unlock()
	round := bootstrap.Round{Own: d.own, Self: d.endorsesSelf(), Pending: slices.Clone(addrs), Covered: d.covered}
	began := time.Now()
	for wave := round.Next(nil); len(wave) > 0; wave = round.Next(probes) {
		probes = append(probes, d.probeWave(wave, len(addrs))...)
	}
	if time.Since(began) > electedWithin {
		err = errors.New("their responses are stale: this process was paused, or they took too long")
	}

	d.noteEnsembles(probes, err == nil)

	d.mu.Lock()
	defer d.mu.Unlock()
	for _, p := range probes {
		named := p.Endorses.Addr
		unknown := named != "" && named != d.node.cfg.Advertise && !slices.Contains(addrs, named)
		if p.Err == nil && !p.Stranger && unknown {
			d.named[named] = time.Now()
		}
	}
	return d.deduplicate(probes, discovered), err
}

func (d *discovery) deduplicate(probes []bootstrap.Probe, discovered []string) []bootstrap.Probe {
	self := bootstrap.Instance{ID: d.node.cfg.ID, Storage: d.node.store.StorageID}
	return bootstrap.Deduplicate(self, probes, discovered)
}

// search is one round of a member that has a log and no leader. A handshake tells
// both ends where the other is now.
//
// An election needs only the voters. One that has just started may have moved, so it
// tries each address until that has answered. Apart from that a member probes one
// address after the other, and the leader if it hears of one. With all, it probes
// every address.
func (d *discovery) search(all bool) []bootstrap.Probe {
	discovered, addrs, _ := d.lookUp() // if it fails, the next round tries again
	known := len(addrs)
	if !all && known > bootstrap.Few {
		d.searches++
		n, next := d.node, addrs[d.searches%len(addrs)]
		eager := n.isVoter(n.cfg.ID) && !n.hadLeader.Load() && d.peers.cluster() != ""
		maps.DeleteFunc(d.answered, func(addr string, _ bool) bool { return !slices.Contains(addrs, addr) })
		addrs = slices.DeleteFunc(addrs, func(addr string) bool { return addr != next && (!eager || d.answered[addr]) })
	}
	for _, addr := range addrs {
		d.peers.net.HangUp(addr)
	}
	probes := d.probeWave(addrs, known)
	leader := ""
	for _, p := range probes {
		d.answered[p.Addr], leader = p.Instance.ID != "", cmp.Or(p.Leader, leader)
	}
	if leader != "" && leader != d.node.cfg.Advertise && !slices.Contains(addrs, leader) {
		probes = append(probes, d.probeWave([]string{leader}, known)...)
	}
	return d.deduplicate(probes, discovered)
}
