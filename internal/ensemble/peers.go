// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
)

// maxKnown bounds how many handshakes are remembered, of members and others.
const maxKnown = 1024

// peers knows who the other members are (peers_identity.go), and where. It admits
// their connections (peers_admit.go) and calls them (peers_call.go).
//
// Invariant: raft sees only members of this ensemble that remember their votes.
type peers struct {
	node   *node
	net    *raftnet.Net
	logged map[string]state.Member // the members by the log, as it was at the start
	began  time.Time               // since when this process has had its address

	// hasAbandoned reports whether this instance has endorsed a bootstrapper,
	// and another one since. It is nil without Discover.
	hasAbandoned func(storage string) bool

	clusterPersisted atomic.Bool
	sighted          *recent       // processes that may be strangers: see observe
	allowed          *recent       // ensembles that may add this instance
	failedAddrs      *recent       // advertised addresses that have not led to their running members
	misadvertised    *recent       // descriptions of those that have failed for wrongFor
	newCaller        chan struct{} // an instance with a new storage id has called
	warnedStranger   logging.Limit

	mu       sync.Mutex                  // guards the fields below
	hints    map[string]string           // addresses from Config.Peers, or from discovery
	known    map[string]raftnet.Identity // the newest handshake of each peer that belongs
	members  []string                    // the others in the committed configuration, sorted
	replaced map[string]bool             // members under whose id another instance has called last
	goodbyes map[string]uint64           // the incarnation of each member that has last said goodbye
	adopted  string                      // the id of the log's ensemble, until the state has it
	contacts map[string]contact          // by storage id
}

func newPeers(n *node, log *logSummary) *peers {
	p := &peers{
		node: n, logged: log.members, adopted: log.cluster, began: time.Now(),
		hints: map[string]string{}, known: map[string]raftnet.Identity{}, replaced: map[string]bool{},
		sighted: newRecent(), allowed: newRecent(), contacts: map[string]contact{}, goodbyes: map[string]uint64{},
		failedAddrs: newRecent(), misadvertised: newRecent(), newCaller: make(chan struct{}, 1),
	}
	p.addHints(n.cfg.Peers)
	return p
}

func (p *peers) addHints(list []Peer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, peer := range list {
		p.hints[peer.ID] = peer.Addr
	}
}

// others returns the other members of the committed configuration. The caller
// must not change the list.
func (p *peers) others() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.members
}

const (
	// largeFleet is the number of other members above which observers dial less
	// during an outage. All their handshakes together could make it last.
	largeFleet = 16

	// dialOneIn makes such an observer dial in only one of that many rounds.
	dialOneIn = 10
)

// inLargeFleet reports whether this member is an observer among many.
func (p *peers) inLargeFleet() bool {
	return len(p.others()) > largeFleet && !p.node.isVoter(p.node.cfg.ID)
}

// skipsDial decides whether a member without a leader skips one round of dials.
func (p *peers) skipsDial() bool { return p.inLargeFleet() && Nonce()%dialOneIn != 0 }

// lastHandshake returns what a peer has last said of itself.
func (p *peers) lastHandshake(id string) raftnet.Identity {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.known[id]
}

// setMembers takes over a committed configuration, and returns the members that
// have left it. It forgets those, because another instance may come under their ids.
func (p *peers) setMembers(servers []state.Server) (left []string) {
	others := make([]string, 0, len(servers))
	for _, s := range servers {
		if s.ID != p.node.cfg.ID {
			others = append(others, s.ID)
		}
	}
	slices.Sort(others)
	p.mu.Lock()
	left = without(p.members, others)
	for _, id := range left {
		delete(p.known, id)
		delete(p.replaced, id)
		delete(p.goodbyes, id)
	}
	p.members = others
	p.mu.Unlock()
	for _, id := range left {
		if !p.notifiesOfRemoval(id) {
			p.net.Forget(id)
		}
	}
	return left
}

// needs reports whether this member has a reason to call a peer. follow
// regularly drops what the parts hold of all other peers. Dropping it once,
// when a member leaves, is not enough, because a late call or response brings
// it back.
func (p *peers) needs(id string) bool {
	p.mu.Lock()
	_, hinted := p.hints[id]
	listed := inSorted(p.members, id)
	p.mu.Unlock()
	return listed || hinted || p.node.isServer(id) || p.node.leader() == id || p.notifiesOfRemoval(id)
}

// notifiesOfRemoval reports whether this member leads, and still needs its connections
// to a removed member to tell it so.
func (p *peers) notifiesOfRemoval(id string) bool {
	l := p.node.leadership.Load()
	return l != nil && l.changes.isRemoving(id)
}

// replacedAmong returns those of the members that run with another data directory.
func (p *peers) replacedAmong(ids []string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return !p.replaced[id] })
}

// firstMembers returns this member, and those that it knows better than the state
// does, for an epoch entry. Every member gets that entry, so it must not list them all.
func (p *peers) firstMembers() []state.Member {
	list := []state.Member{p.node.self()}
	for _, id := range p.others() {
		met, recorded := p.lastHandshake(id), p.node.record(id)
		if met.ID != "" && (met.Storage != recorded.Storage || met.Addr != recorded.Addr) {
			list = append(list, state.Member{ID: id, Storage: met.Storage, Addr: met.Addr})
		}
	}
	slices.SortFunc(list, func(a, b state.Member) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// caughtUp reports whether a member has nearly all of this leader's log.
func (p *peers) caughtUp(id string) bool {
	return p.net.Matched(id)+p.allowedLag(id) >= p.node.raft.LastIndex()
}

// allowedLag is maxLag, or more for a member whose requests take their time only because it is
// distant. That one always lacks the entries of a round trip, and makes up for them in the next.
func (p *peers) allowedLag(id string) uint64 {
	const distant = 20 * time.Millisecond
	if _, took := p.net.LastAppend(id); took >= distant && took < min(2*p.net.RoundTrip(id), slowAppend) {
		return 8 * maxLag
	}
	return maxLag
}

// cluster returns the id of the ensemble whose log this member has. It is "" if
// the member has no log, or does not know yet.
func (p *peers) cluster() (id string) {
	id = p.node.store.Ensemble()
	if id != "" {
		return id
	}
	p.mu.Lock()
	id = p.adopted
	p.mu.Unlock()
	if id == "" {
		p.node.machine.Read(func(st *state.State) { id = st.Cluster })
	}
	return id
}

// persistCluster stores the ensemble's id beside the votes, so that the member
// knows it at its next start before it has read the log. The first release cannot
// open such a directory, so this waits for format 2, which it cannot read either.
func (p *peers) persistCluster() {
	if p.clusterPersisted.Load() {
		return
	}
	var id string
	p.node.machine.Read(func(st *state.State) {
		if st.Format > 1 {
			id = st.Cluster
		}
	})
	if id != "" && !p.clusterPersisted.Swap(true) {
		p.node.life.Spawn(func() { p.node.store.SetEnsemble(id) }) // the disk may be slow
	}
}

// resolve lists where a member may be, the likeliest address first. Any member may
// come back on a new address, and each source may be out of date (D18).
func (p *peers) resolve(ctx context.Context, id string) (addrs []string, _ error) {
	var resolved string
	if lookUp := p.node.cfg.Resolve; lookUp != nil {
		if addr, err := lookUp(ctx, id); err == nil {
			resolved = addr
		}
	}
	p.mu.Lock()
	announced, hint := p.known[id].Addr, p.hints[id]
	p.mu.Unlock()
	for _, addr := range [...]string{resolved, announced, hint, p.node.record(id).Addr, p.logged[id].Addr} {
		if Reachable(addr) && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("member %q has no known address", id)
	}
	return addrs, nil
}

// addrOf returns the likeliest address of a member, or "".
func (p *peers) addrOf(ctx context.Context, id string) string {
	addrs, err := p.resolve(ctx, id)
	if err != nil {
		return ""
	}
	return addrs[0]
}

// lastAddr is addrOf without Config.Resolve, so it never blocks.
func (p *peers) lastAddr(id string) string {
	if id == p.node.cfg.ID {
		return p.node.cfg.Advertise
	}
	recorded := p.node.record(id).Addr
	p.mu.Lock()
	defer p.mu.Unlock()
	return cmp.Or(p.known[id].Addr, recorded, p.hints[id])
}

// meetEvery is how often a member dials the voters that it has not met, and checks addresses.
const meetEvery = 10 * time.Second

// meetVoters makes sure that an election needs no DNS. Followers do not call each
// other, and so would not know the IP addresses behind their host names.
func (p *peers) meetVoters() {
	n := p.node
	for _, id := range n.otherVoters() {
		if p.lastHandshake(id).ID == "" && raftnet.HasHostName(p.lastAddr(id)) {
			n.life.run(func() { p.net.Probe(n.life.ctx, id) })
		}
	}
}

// Reachable reports whether others can dial an address. One that stands for all
// interfaces names no host.
func Reachable(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	return addr != "" && (err != nil || host != "" && (ip == nil || !ip.IsUnspecified()))
}

// seeds returns the addresses through which a new member joins.
func (p *peers) seeds(ctx context.Context) ([]string, error) {
	cfg := p.node.cfg
	if cfg.Discover != nil {
		addrs, err := cfg.Discover(ctx)
		return slices.Clone(addrs), err
	}
	addrs := slices.Clone(cfg.Join)
	for _, peer := range cfg.Peers {
		if peer.ID != cfg.ID && !inSorted(p.others(), peer.ID) {
			addrs = append(addrs, peer.Addr)
		}
	}
	return addrs, nil
}
