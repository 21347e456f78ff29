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
// Because the client may only have dialed the wrong ensemble, the server at
// first just closes the connection, as ZooKeeper does. The client can then try
// another address. If the client keeps coming back, it evidently has no other
// server, so the server tells it that its session has expired (SS-17).

// otherHistoryPassword is sent in the password field of a connect response, to
// say that the session has expired because the client is from another history.
// Other responses for an expired session have zeros in that field. Only this
// package's Client looks at the value.
const otherHistoryPassword = "zk other history"

const (
	// catchUp is the longest time for which a connect request waits if the
	// member has no leader, or has not yet applied the last zxid that the
	// client has seen. If the member is still not ready after that time, the
	// server closes the connection (SS-17, WP-16).
	catchUp = 200 * time.Millisecond

	// strangerVisits is how many times a client from another history must
	// connect with the same zxid before it is told that its session has
	// expired. Twice is not enough, because an idle client may connect twice
	// with the same zxid even though it has reached its own ensemble in
	// between.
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

// stranger is the key under which the server counts the connection attempts of
// a client that has seen a zxid that this ensemble has never used. The key
// includes the last zxid that the client has seen. The count therefore starts
// over if the client reaches its own ensemble between two attempts, and sees a
// newer zxid there.
type stranger struct{ session, zxid int64 }

// visits records when a client from another history first tried to connect, and
// how many attempts it has made.
type visits struct {
	first time.Time
	count int
}

// stranded records a connection attempt by a client from another history. It
// reports whether the client appears to have no other server, which is the case
// once it has made strangerVisits attempts, and a whole session timeout has
// passed since the first.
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
