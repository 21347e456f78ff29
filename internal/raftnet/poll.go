// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"fmt"
	"time"

	"github.com/zk/zk/internal/wait"
)

// pollStreamTTL is for how long polls of an address share a stream. It bounds
// the age of the handshake, and the time until a name is looked up again.
const pollStreamTTL = 30 * time.Second

// A pollStream waits for the next poll of its address.
type pollStream struct {
	*stream
	cluster string // as this member has announced it
	expires time.Time
}

// Poll is CallAddr for a caller that asks again and again. A TLS handshake costs
// far more than a call, so polls of one address share a stream for 30 s. The
// identity that Poll returns may be that old: see HangUp. As with Call, a request
// may arrive twice.
func (n *Net) Poll(ctx context.Context, addr string, kind byte, req []byte) ([]byte, Identity, error) {
	if err := n.checkRequest(kind, req); err != nil {
		return nil, Identity{}, err
	}
	cluster := n.cfg.Local().Cluster
	if s, ok := n.takePollStream(addr); ok && s.cluster != cluster {
		n.drop(s.stream) // the other end has to check the new identity
	} else if ok {
		resp, err := n.pollOn(ctx, s, addr, kind, req)
		if err == nil {
			return resp, s.remote, nil
		}
		if ctx.Err() != nil {
			return nil, Identity{}, err
		}
	}
	s, remote, err := n.open(ctx, classCalls, "", target{addr: addr})
	if err != nil {
		return nil, remote, fmt.Errorf("raftnet: call %s: %w", addr, err)
	}
	kept := pollStream{s, cluster, time.Now().Add(pollStreamTTL)}
	n.spawn(func() { n.expirePollStream(addr, s) })
	resp, err := n.pollOn(ctx, kept, addr, kind, req)
	return resp, remote, err
}

// pollOn makes a call, and leaves the stream for the next one.
func (n *Net) pollOn(ctx context.Context, s pollStream, addr string, kind byte, req []byte) ([]byte, error) {
	resp, err := s.call(ctx, 0, kind, req, n.cfg.MaxFrame, false)
	if err != nil {
		n.drop(s.stream)
		return nil, fmt.Errorf("raftnet: call %s: %w", addr, n.preferCause(ctx, err))
	}
	n.mu.Lock()
	_, taken := n.polled[addr]
	keep := !taken && !s.spoiled && time.Now().Before(s.expires)
	if keep {
		n.polled[addr] = s
	}
	n.mu.Unlock()
	if !keep {
		n.drop(s.stream)
	}
	return resp, nil
}

// expirePollStream closes s when its time is over, unless a poll is using it.
func (n *Net) expirePollStream(addr string, s *stream) {
	wait.Sleep(n.ctx, pollStreamTTL)
	n.mu.Lock()
	idle := n.polled[addr].stream == s
	if idle {
		delete(n.polled, addr)
	}
	n.mu.Unlock()
	if idle {
		n.drop(s)
	}
}

func (n *Net) takePollStream(addr string) (pollStream, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	s, ok := n.polled[addr]
	delete(n.polled, addr)
	return s, ok
}

// HangUp makes the next Poll of an address begin with a new handshake.
func (n *Net) HangUp(addr string) {
	if s, ok := n.takePollStream(addr); ok {
		n.drop(s.stream)
	}
}
