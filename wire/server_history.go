// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// ZooKeeper's handshake names no ensemble. If a client has seen a zxid that this
// ensemble has not used, a server cannot tell whether the client has only dialed
// a stray address, or whether its history is gone. So the server hangs up, as
// ZooKeeper does. A client that keeps coming back has nowhere else to go, and is
// told that its session has expired (SS-17).

// otherHistoryPassword is the password in the response that tells such a client
// so. Other responses for an expired session have zeros there. Only our Client
// reads it.
const otherHistoryPassword = "zk other history"

const (
	// catchUp is how long a connecting client waits for a member that is behind it,
	// or has no leader. Then the server hangs up (SS-17, WP-16).
	catchUp = 200 * time.Millisecond

	// strangerVisits is how often a client from another history must connect before
	// its session counts as expired. Twice is not enough, because an idle client
	// may come by twice with the same zxid.
	strangerVisits = 3

	// maxStrangers bounds the strangers that a server remembers.
	maxStrangers = 1 << 16
)

// checkHistory returns nil if the member has applied the zxid that a client has
// seen. After ErrOtherHistory the server says that the session has expired.
// After any other error it hangs up without a response.
func (c *conn) checkHistory(ctx context.Context, q *zkproto.ConnectRequest) error {
	ctx, cancel := context.WithTimeout(ctx, catchUp)
	defer cancel()
	s, seen := c.srv, zk.Zxid(q.LastZxid)
	err := s.Member.CheckZxid(ctx, seen)
	if zk.CodeOf(err) != zk.ErrOtherHistory {
		return err
	}
	// A client without a session may start afresh here, as long as the zxids
	// that it sees do not go back.
	if q.Session == 0 && seen <= s.Member.Applied() {
		return nil
	}
	s.clientLog.warn("client refused: it has seen zxid "+seen.String()+
		", which is from another ensemble or was lost in a rollback", c.addr)
	if q.Session == 0 || !s.strangers.stranded(q) {
		return zk.ErrUnavailable
	}
	return err
}

// strangers are the clients from another history that a server has sent away.
type strangers struct {
	mu     sync.Mutex // guards visits
	visits map[stranger]visits
}

// stranger identifies such a client. It includes the zxid, which changes if the
// client reaches its own ensemble in between.
type stranger struct{ session, zxid int64 }

// visits says since when a stranger has been coming, and how often.
type visits struct {
	first time.Time
	count int
}

// stranded counts a visit, and reports whether the client has found no other
// server for its whole session timeout.
func (s *strangers) stranded(q *zkproto.ConnectRequest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.visits == nil {
		s.visits = map[stranger]visits{}
	}
	who := stranger{q.Session, q.LastZxid}
	v, known := s.visits[who]
	if !known {
		v.first = time.Now()
		for other := range s.visits { // forget random ones if there are too many
			if len(s.visits) < maxStrangers {
				break
			}
			delete(s.visits, other)
		}
	}
	v.count++
	s.visits[who] = v
	return v.count >= strangerVisits && time.Since(v.first) >= time.Duration(q.Timeout)*time.Millisecond
}
