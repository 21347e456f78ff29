// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// This file handles clients from another history, meaning clients that have
// seen a zxid that this ensemble has never used. Either such a client has
// dialed the wrong ensemble by accident, or the data that it has seen is gone,
// for example after a rollback. The server cannot tell which, because
// ZooKeeper's handshake does not identify the ensemble.
//
// When such a client connects, the server at first just closes the connection,
// as ZooKeeper does. A client that has only dialed the wrong ensemble can then
// try another address. If the client keeps coming back, it evidently has no
// other server, so the server tells it that its session has expired (SS-17).

// otherHistoryPassword tells a client why its session has expired: the client
// has seen a zxid that this ensemble has never used. The server sends it in the
// password field of the connect response, which holds zeros for any other
// expired session. Only this package's Client looks at the value.
const otherHistoryPassword = "zk other history"

const (
	// catchUp is the longest time for which a connect request waits if the
	// member has no leader, or has not yet applied the last zxid that the
	// client has seen. If the member is still not ready after that time, the
	// server closes the connection (SS-17, WP-16).
	catchUp = 200 * time.Millisecond

	// strangerVisits applies to a client whose last zxid this ensemble has
	// never used. The client must connect at least this many times with that
	// same zxid before the server tells it that its session has expired. Two
	// attempts would not show that the client has no other server. It may have
	// reached its own ensemble in between, and have kept the same zxid because
	// it was idle.
	strangerVisits = 3

	// maxStrangers is the maximum number of clients from another history that a
	// server keeps track of.
	maxStrangers = 1 << 16
)

// checkHistory checks that the member has applied the last zxid that the
// connecting client has seen, and returns nil if the client may proceed. If it
// returns ErrOtherHistory, the caller tells the client that its session has
// expired. After other errors, the caller closes the connection without a
// response.
func (c *conn) checkHistory(ctx context.Context, q *zkproto.ConnectRequest) error {
	ctx, cancel := context.WithTimeout(ctx, catchUp)
	defer cancel()
	s, seen := c.srv, zk.Zxid(q.LastZxid)
	err := s.Member.CheckZxid(ctx, seen)
	if zk.CodeOf(err) != zk.ErrOtherHistory {
		return err
	}
	// A client that asks for a new session may start over in this ensemble,
	// provided that it will not see zxids go backwards.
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

// strangers tracks the connection attempts of clients that the server has
// rejected because they are from another history, meaning that they have seen a
// zxid that this ensemble has never used.
type strangers struct {
	mu     sync.Mutex // guards visits
	visits map[stranger]visits
}

// stranger identifies a client that has seen a zxid that this ensemble has
// never used, so that the server can count the client's connection attempts. It
// consists of the client's session ID and last zxid. If the client reaches its
// own ensemble between two attempts and sees a newer zxid there, it counts as a
// new client, and the count starts over.
type stranger struct{ session, zxid int64 }

// visits records when a client from another history first tried to connect, and
// how many attempts it has made.
type visits struct {
	first time.Time
	count int
}

// stranded records a connection attempt by a client whose last zxid this
// ensemble has never used. It reports whether the client appears to have no
// other server to connect to. For that, the client must have made
// strangerVisits attempts, and a whole session timeout must have passed since
// its first attempt.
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
		for other := range s.visits { // If the map is full, evict arbitrary entries.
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
