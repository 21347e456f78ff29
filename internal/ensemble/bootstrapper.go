// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

// firstElectionSpacing keeps the first voters from splitting the vote (D26).
const firstElectionSpacing = 300 * time.Millisecond

// bootstrapper brings a member into an ensemble. It runs the protocol for Peers
// here, that for Discover in discovery.go, and joins in bootstrapper_join.go.
//
// Invariant: it writes a first entry only when package bootstrap says so.
type bootstrapper struct {
	node      *node
	peers     *peers
	roles     *RoleTracker
	onConfig  func([]state.Server) // takes a configuration that raft does not apply
	discovery *discovery           // nil without Discover
}

func newBootstrapper(n *node, p *peers, roles *RoleTracker, onConfig func([]state.Server)) *bootstrapper {
	b := &bootstrapper{node: n, peers: p, roles: roles, onConfig: onConfig}
	if n.cfg.Discover != nil {
		b.discovery = newDiscovery(b)
		p.hasAbandoned = b.discovery.hasAbandoned
	}
	return b
}

// start decides how a member begins whose raft has just started.
func (b *bootstrapper) start(ctx context.Context, fresh bool) error {
	n, cfg := b.node, b.node.cfg
	voters := b.adoptConfig()
	n.reviewJoin(fresh)
	switch {
	case len(voters) == 1 && voters[0] == cfg.ID && !n.copiesFounder():
		if n.joinIs(joinAsked) {
			n.endJoin()
		}
		n.hadLeader.Store(true) // a lone voter is about to be its own leader
		if err := b.checkNotOutnumbered(ctx); err != nil {
			return err
		}
		n.life.run(func() { b.peers.net.TimeoutNow(n.life.ctx, nil) })
	case cfg.Standalone:
		err := fmt.Errorf("the directory belongs to an ensemble with the voters %q: "+
			"give a standalone member another Dir", voters)
		return &zkerr.Error{Op: "open", Path: cfg.Dir, Code: state.ErrBadArguments, Err: err}
	case b.discovery != nil:
		n.life.run(b.discovery.run)
	case n.joinIs(joinAsked) && (len(cfg.Join) > 0 || len(voters) > 0):
		n.life.run(b.finishJoin)
	case n.raft.LastIndex() == 0 || fresh && len(voters) == 0:
		// The first entry may have arrived since the voters were read.
		n.life.run(b.runWithPeers)
	}
	return nil
}

// adoptConfig takes over the configuration that raft starts with, and returns its
// voters. Its entry may not be committed yet.
func (b *bootstrapper) adoptConfig() (voters []string) {
	n, applied := b.node, false
	n.machine.Read(func(st *state.State) { applied = len(st.Servers) > 0 })
	if !applied {
		b.onConfig(toServers(n.servers()))
	}
	voters = n.voters()
	if slices.Contains(voters, n.cfg.ID) {
		n.warnOfFewVoters()
	}
	return voters
}

func appendStatus(b []byte, s bootstrap.Status) []byte {
	b = codec.AppendString(codec.AppendUvarint(b, s.LastIndex), s.Members)
	return codec.AppendString(b, s.Peers)
}

// readStatus decodes the result of a kindBootstrap call.
func readStatus(r *codec.Reader, err error) (bootstrap.Status, error) {
	if err != nil {
		return bootstrap.Status{}, err
	}
	s := bootstrap.Status{LastIndex: r.Uvarint(), Members: r.String()}
	if r.Len() > 0 {
		s.Peers = r.String()
	}
	return s, r.Err()
}

func (b *bootstrapper) status() bootstrap.Status {
	list := bootstrap.List(b.node.cfg.Peers)
	s := bootstrap.Status{LastIndex: b.node.lastIndex(), Members: list, Peers: list}
	if s.LastIndex > 0 {
		var members []Peer
		for _, m := range b.node.servers() {
			members = append(members, Peer{ID: string(m.ID), Voter: hasVote(m)})
		}
		if s.LastIndex > 1 && len(members) == 1 { // Status.Alone is a proof (D70)
			for _, id := range without(b.node.selfAndLeader(), []string{members[0].ID}) {
				members = append(members, Peer{ID: id})
			}
		}
		s.Members = bootstrap.List(members)
	} else if b.discovery == nil && len(b.met()) > 0 {
		return bootstrap.Waiting(b.node.cfg.Peers)
	}
	return s
}

// handleProbe responds to another instance. outnumbered says that this ensemble has met
// a larger one.
func (b *bootstrapper) handleProbe(from raftnet.Identity, r *codec.Reader, outnumbered bool) []byte {
	if r.Len() == 0 { // see changer.inspect
		b.peers.allow(from.Cluster)
	}
	body, a := appendStatus(nil, b.status()), discoveryAnswer{unproven: true, settled: b.peers.settled()}
	if d := b.discovery; d != nil {
		a.unproven = !d.noteCaller(from, r)
		a.endorses, a.report = d.endorsement(), d.report(outnumbered)
	}
	return response(nil, appendDiscoveryAnswer(body, a))
}

// othersAmong returns the ids of peers, without this member's.
func (b *bootstrapper) othersAmong(peers []Peer) (ids []string) {
	for _, p := range peers {
		if p.ID != b.node.cfg.ID {
			ids = append(ids, p.ID)
		}
	}
	return ids
}

// probePeers returns the statuses of those among peers that answer in a second, and who
// they are. It notes an ensemble that it meets. A stranger may keep this instance from
// bootstrapping, but does not count as a voter that is present.
func (b *bootstrapper) probePeers(peers []Peer) (map[string]bootstrap.Status, map[string]peerProbe) {
	ctx, cancel := b.node.load.WithTimeout(b.node.life.ctx, time.Second)
	defer cancel()
	probes, _ := gather(b.othersAmong(peers), func(id string) (peerProbe, error) { return b.probePeer(ctx, id), nil })
	met, answers, own := map[string]bootstrap.Status{}, map[string]bootstrap.Status{}, bootstrap.List(b.node.cfg.Peers)
	for id, p := range probes {
		switch {
		case p.err != nil && p.who.Cluster != "":
			// A member that is loading its data answers no call, but its handshake
			// names its ensemble. An index above 1 stands for having one.
			met[id] = bootstrap.Status{LastIndex: 2}
		case p.err == nil && (p.Blocks(own) || b.peers.belongs(p.who)):
			met[id], answers[id] = p.Status, p.Status
		}
	}
	b.noteEnsemble(met, b.confirms(probes))
	answers[b.node.cfg.ID] = b.status()
	return answers, probes
}

// confirms reports whether Peers really leads to an ensemble among the probes.
func (b *bootstrapper) confirms(probes map[string]peerProbe) bool {
	var found []raftnet.Identity
	e := bootstrap.Evidence{Only: len(b.node.cfg.Peers) == 2}
	for _, p := range probes {
		if p.LastIndex <= 1 && p.who.Cluster == "" {
			continue
		}
		found = append(found, p.who)
		e.Listed, e.Settled, e.Named = true, e.Settled || p.settled, e.Named || b.peers.lists(p.who)
		e.Only = e.Only || p.LastIndex > 1 && p.Alone() && !announcesOtherName(p.who, b.peers.lastAddr(p.who.ID))
	}
	b.peers.observe(&e, found...)
	return e.Proves()
}

// peerProbe is the result of probing one of Peers.
type peerProbe struct {
	bootstrap.Status
	who     raftnet.Identity // with the ensemble of its latest handshake
	settled bool
	err     error
}

func (b *bootstrapper) probePeer(ctx context.Context, id string) (p peerProbe) {
	body, who, err := b.peers.net.Ask(ctx, id, kindBootstrap, nil)
	if err != nil {
		return peerProbe{err: err}
	}
	who.Cluster = cmp.Or(who.Cluster, b.peers.contactWith(who.Storage).cluster)
	p.who = who
	r, err := readResponse(body)
	if state.CodeOf(err) != state.ErrUnimplemented {
		p.Status, p.err = readStatus(&r, err)
		p.settled = p.err == nil && readDiscoveryAnswer(&r).settled
		return p
	}
	r, p.err = b.peers.call(ctx, id, kindHello, nil)
	if p.err == nil && r.Bool() { // the first release says only whether it has an ensemble
		p.LastIndex = 2
	}
	return p
}

// runWithPeers bootstraps with the first members, or waits until their ensemble has
// added this one.
func (b *bootstrapper) runWithPeers() {
	n, cfg := b.node, b.node.cfg
	began := time.Now()
	since, invited := began, false
	var present []string
	var joinErr error
	for attempt := 0; n.raft.LastIndex() == 0; attempt++ {
		answers, probes := b.probePeers(bootstrap.ToProbe(cfg.Peers, cfg.ID, time.Since(began)))
		t := bootstrap.Count(cfg.Peers, answers)
		if !slices.Equal(t.Present, present) || t.Blocked() {
			present, since = t.Present, time.Now()
		}
		timedOut := time.Since(since) >= bootstrap.Timeout
		// Raft refuses if it has voted for another bootstrapper, which then
		// sends the entry.
		if t.MayBootstrap(timedOut) && cfg.isFirstVoter() && b.bootstrap(cfg.Peers) == nil {
			b.electFirstLeader(b.adoptConfig())
			return
		}
		// This member asks to join only in the second round that finds the
		// ensemble. If that ensemble lists it already, the log arrives in
		// between.
		wasInvited := invited
		invited = len(t.Established) > 0 && (t.Inviting == len(t.Established) || cfg.Voters > 0)
		if invited && wasInvited {
			joinErr = b.joinPeers(t.Established, probes)
		}
		b.reportTally(began, &t, joinErr)
		select {
		case <-time.After(wait.Backoff(attempt)):
		case <-b.peers.newCaller:
		case <-n.life.done():
			return
		}
	}
	if s := b.status(); s.Members == s.Peers { // another first voter was quicker
		n.warnOfFewVoters()
	}
	b.finishJoin()
}

// standaloneAdvice is for a developer who starts one instance of a service that
// is configured for several. It is given only on loopback: in production, each
// instance that follows it would grant the same locks.
const standaloneAdvice = "to run alone, as on a laptop, set Config.Standalone " +
	"(zkctl serve: leave out --discover and --member)"

// oneWayAdvice is for a voter behind a firewall that drops its dials.
const oneWayAdvice = "if one of two voters cannot dial the other, each waits a minute in case the other is " +
	"of another installation: open the firewall, or write IP addresses into Peers"

// onLoopback reports whether no other host can be at any of the addresses.
func onLoopback(addrs []string) bool {
	return !slices.ContainsFunc(addrs, func(addr string) bool {
		host, _, _ := net.SplitHostPort(addr)
		return host != "localhost" && !net.ParseIP(host).IsLoopback()
	})
}

func (b *bootstrapper) reportTally(since time.Time, t *bootstrap.Tally, joinErr error) {
	report, peers := b.roles.reportWaiting, b.node.cfg.Peers
	switch {
	case len(t.Waiting) > 0 && len(t.Established) == 0:
		report(since, "waiting to join: "+awaitsEnsemble, "members", b.met(), "met by", t.Waiting)
	case joinErr != nil:
		report(since, "not added to the ensemble yet", "members", t.Established, "err", joinErr)
	case len(t.Established) > 0:
		report(since, "waiting to join: an ensemble already exists; "+
			"add this member to it, or start its members with these Peers", "members", t.Established)
	case len(t.Differing) > 0:
		report(since, "cannot bootstrap: members have different Peers; give all of them the same list",
			"here", bootstrap.List(peers), "differ", t.Differing)
	default:
		attrs := []any{"silent", t.Silent, "peers", peers}
		if cfg := b.node.cfg; onLoopback(append(cfg.givenAddrs(), cfg.Advertise)) {
			attrs = append(attrs, "advice", standaloneAdvice)
		} else if len(b.peers.sighted.list()) > 0 {
			attrs = append(attrs, "advice", oneWayAdvice)
		}
		report(since, "waiting to bootstrap: some of the initial voters are unreachable; start them", attrs...)
	}
}

// checkNotOutnumbered fails if this member has run alone, and a majority of Peers has
// since bootstrapped without it. Both ensembles would grant the same lock.
func (b *bootstrapper) checkNotOutnumbered(ctx context.Context) error {
	cfg := b.node.cfg
	ctx, cancel := context.WithTimeout(ctx, cfg.Election/2) // after that raft campaigns by itself
	defer cancel()
	clusters, _ := gather(b.othersAmong(cfg.Peers), func(id string) (string, error) {
		who, _ := b.peers.net.Probe(ctx, id) // the handshake identifies a peer even if it refuses the connection
		return who.Cluster, nil
	})
	members := map[string][]string{} // by ensemble
	for id, cluster := range clusters {
		members[cluster] = append(members[cluster], id)
	}
	for cluster, ids := range members {
		if cluster != "" && cluster != b.peers.cluster() && len(ids) > len(cfg.Peers)/2 {
			slices.Sort(ids)
			err := fmt.Errorf("%q bootstrapped another ensemble while this member was down, and lack its data: "+
				"decide which to keep; to keep this member's, back them up and stop them, start this member, "+
				"and then start them with empty directories; to keep theirs, start it with a new directory", ids)
			return &zkerr.Error{Op: "open", Path: cfg.Dir, Code: state.ErrClusterMismatch, Err: err}
		}
	}
	return nil
}

// bootstrap writes the first entry. It stops the member if that entry is too
// large for the others to accept.
func (b *bootstrapper) bootstrap(members []Peer) error {
	first := firstConfiguration(members)
	if err := raftnet.CheckConfiguration(first); err != nil {
		err = fmt.Errorf("too many Peers, or an ID that is too long: %w", err)
		b.node.life.fail(&zkerr.Error{Op: "bootstrap", Code: state.ErrTooLarge, Err: err})
		return err
	}
	b.node.setJoin() // it may have asked an ensemble that has since lost all data
	// A store that fails ends raft, which then never answers.
	return awaitFuture(b.node.life.ctx, b.node.raft.BootstrapCluster(first))
}

// bootstrapAlone writes the first entry of an ensemble of one, before raft starts.
func (b *bootstrapper) bootstrapAlone() error {
	n, s := b.node, b.node.store
	err := s.Guard(func() error {
		alone := firstConfiguration([]Peer{{ID: n.cfg.ID, Voter: true}})
		return raft.BootstrapCluster(n.raftConfig(), s.Store, s.Store, s.Snapshots, b.peers.net.Raft(), alone)
	})
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return &zkerr.Error{Op: "open", Path: n.cfg.Dir, Code: state.ErrSystem, Err: err}
	}
	return nil
}

func firstConfiguration(members []Peer) (c raft.Configuration) {
	for _, p := range members {
		s := raft.Server{ID: raft.ServerID(p.ID), Address: raft.ServerAddress(p.ID), Suffrage: raft.Nonvoter}
		if p.Voter {
			s.Suffrage = raft.Voter
		}
		c.Servers = append(c.Servers, s)
	}
	slices.SortFunc(c.Servers, func(a, b raft.Server) int { return cmp.Compare(a.ID, b.ID) })
	return c
}

// electFirstLeader spares a new ensemble raft's first timeout. The voters campaign
// in the order of the list.
func (b *bootstrapper) electFirstLeader(voters []string) {
	n := b.node
	rank := time.Duration(slices.Index(voters, n.cfg.ID))
	if wait.Sleep(n.life.ctx, rank*firstElectionSpacing) && n.leader() == "" && n.store.Term() <= 1 {
		n.timer.wake()
	}
}

// firstAsks is how many peers a voter that starts asks at once whether it was left
// behind.
const firstAsks = 8

// checkNotLeftBehind keeps voters that a recovery has left out from electing a
// leader when they restart together. A voter that has heard of no leader asks
// some peers before raft campaigns, and stops if one is of a later generation.
func (b *bootstrapper) checkNotLeftBehind() {
	n := b.node
	running := wait.Sleep(n.life.ctx, n.cfg.Heartbeat/2)
	if !running || n.leader() != "" || !n.isVoter(n.cfg.ID) || b.peers.cluster() == "" {
		return
	}
	ctx, cancel := context.WithTimeout(n.life.ctx, followTick)
	defer cancel()
	var some []string
	others := b.peers.others()
	for i := 0; i < len(others); i += 1 + len(others)/firstAsks {
		some = append(some, others[i])
	}
	if len(successors(b.peers.search(ctx, b.peers.memberAddrs(ctx, some)))) > 0 {
		n.stopLeftBehind()
	}
}
