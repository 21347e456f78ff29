// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"sync"
	"time"
)

// During a rollout, all voters may have closed their listeners. If the leader
// is lost at that point, the remaining voters can hold an election only over
// connections that are already open. Followers have no other reason to call
// each other, so each follower that has a vote pings the other voters (D38).

// pingEvery is how often a follower pings each voter. The pings replace broken
// connections, and keep proxies from closing idle ones.
const pingEvery = 10 * time.Second

// standby keeps this voter's connections to the other voters open.
type standby struct {
	node   *node
	peers  *peers
	health *health

	mu     sync.Mutex
	pinged map[string]ping // by voter ID
}

type ping struct {
	at          time.Time
	incarnation uint64 // the voter's newest known incarnation at that time
	pending     bool
}

// refresh starts the pings that are due. A voter that is new or has restarted
// is pinged immediately.
func (s *standby) refresh() {
	n, pinged := s.node, map[string]ping{}
	s.mu.Lock()
	defer s.mu.Unlock()
	if n.isVoter(n.cfg.ID) && !n.leading() {
		for _, id := range n.otherVoters() {
			last, incarnation := s.pinged[id], s.peers.newestIncarnation(id)
			due := incarnation != last.incarnation || time.Since(last.at) >= pingEvery
			if m := s.health.roster.get(id); due && !last.pending && !m.absent && m.departed == nil {
				last = ping{time.Now(), incarnation, true}
				n.life.run(func() { s.ping(id) })
			}
			pinged[id] = last
		}
	}
	s.pinged = pinged
}

// ping makes two calls to the voter id: a health poll, and a ping on a
// connection for raft's RPCs. The timeout is long, because canceling a call can
// close its connection.
func (s *standby) ping(id string) {
	ctx, cancel := s.node.load.WithTimeout(s.node.life.ctx, pingEvery)
	defer cancel()
	if _, err := s.peers.call(ctx, id, kindHealth, nil); err == nil {
		s.peers.net.PingRaft(ctx, id) // the next ping tries again after a failure
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if last, ok := s.pinged[id]; ok {
		last.pending = false
		s.pinged[id] = last
	}
}
