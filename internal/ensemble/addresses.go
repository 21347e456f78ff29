// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
)

// addressBook knows where members are and who they said they are.
type addressBook struct {
	mu       sync.Mutex
	hints    map[string]string           // from Config.Peers
	known    map[string]raftnet.Identity // from handshakes: the newest incarnation of each
	members  []string                    // other members of the committed configuration
	lost     map[string]uint64           // members whose streams broke: the newest such incarnation
	replaced map[string]bool             // members under whose id another storage has called last
	doubted  uint64                      // the term whose leader is being suspected
	self     string

	ensemble string                  // whose log this member has, or began to take, before the state says it
	logged   map[string]state.Member // the others by the log, as it was opened
}

func (a *addressBook) start(cfg *Config, log memory) {
	a.ensemble, a.logged, a.replaced = log.ensemble, log.members, map[string]bool{}
	a.hints, a.known, a.lost, a.self = map[string]string{}, map[string]raftnet.Identity{}, map[string]uint64{}, cfg.ID
	for _, p := range cfg.Peers {
		a.hints[p.ID] = p.Addr
	}
}

func (a *addressBook) noteReplaced(id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if slices.Contains(a.members, id) {
		a.replaced[id] = true
	}
}

func (a *addressBook) others() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.members
}

// resolve lists where a member may be: what the user's function says, what it announced, what it is given as in Peers, and
// what the state or the log recorded (D18). Any member may come back on a new address, and each of these may be out of date.
func (e *Ensemble) resolve(ctx context.Context, id string) ([]string, error) {
	var said [5]string
	if e.cfg.Resolve != nil {
		if addr, err := e.cfg.Resolve(ctx, id); err == nil {
			said[0] = addr
		}
	}
	e.peers.mu.Lock()
	said[1], said[2], said[4] = e.peers.known[id].Addr, e.peers.hints[id], e.peers.logged[id].Addr
	e.peers.mu.Unlock()
	e.machine.Read(func(st *state.State) {
		if r := st.Member(id); r != nil {
			said[3] = r.Addr
		}
	})
	var addrs []string
	for _, addr := range said {
		if Reachable(addr) && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("member %q has no known address", id)
	}
	return addrs, nil
}

// AddrOf is where a member most likely is, "" if nobody knows.
func (e *Ensemble) AddrOf(ctx context.Context, id string) string {
	addrs, err := e.resolve(ctx, id)
	if err != nil {
		return ""
	}
	return addrs[0]
}

// lastKnown is where a member was by what it announced, by the state, or by Peers. Unlike AddrOf it asks nobody, and returns at once.
func (e *Ensemble) lastKnown(id string) (addr string) {
	if id == e.cfg.ID {
		return e.cfg.Advertise
	}
	e.machine.Read(func(st *state.State) {
		if r := st.Member(id); r != nil {
			addr = r.Addr
		}
	})
	e.peers.mu.Lock()
	defer e.peers.mu.Unlock()
	return cmp.Or(e.peers.known[id].Addr, addr, e.peers.hints[id])
}

// Reachable reports whether others can mean anything by an address: to listen on all interfaces is not to be somewhere.
func Reachable(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	return addr != "" && (err != nil || host != "" && (ip == nil || !ip.IsUnspecified()))
}
