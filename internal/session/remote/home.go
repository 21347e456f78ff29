// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"log/slog"
	"sync"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/logging"
)

// Home records which ensemble a client belongs to, namely the ensemble in which
// it opened its first session. All Links of a client share one Home, so that
// later sessions do not end up in a different ensemble either.
type Home struct {
	Log *slog.Logger

	strayed, refused, unprovided, unreached logging.Limit // rate limits for warnings

	mu       sync.Mutex // guards the fields below, whose slices are replaced but never modified
	ensemble Ensemble
	status   Status
}

// Status holds what a client's Links have learned about the members' addresses
// and about connection failures.
type Status struct {
	Servers  []string // the result of the latest discovery
	Members  []string // some of the addresses that the members have announced
	Err      error    // why the most recent failed connection or attempt failed
	FailedAt time.Time
}

// Status returns a copy of the current status. The caller must not modify its
// slices.
func (h *Home) Status() Status {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.status
}

func (h *Home) noteServers(addrs []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.status.Servers = addrs
}

// learnMembers records the member addresses that a member of ensemble e has
// announced. It ignores an empty list, and a list from an ensemble other than
// the client's.
func (h *Home) learnMembers(e Ensemble, addrs []string) {
	if len(addrs) == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ensemble.ID == e.ID {
		h.status.Members = addrs
	}
}

func (h *Home) noteFailure(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.status.Err, h.status.FailedAt = err, time.Now()
}

func (h *Home) get() Ensemble {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ensemble
}

// learn records what a member has reported about its ensemble, unless the
// client already belongs to a different ensemble.
func (h *Home) learn(e Ensemble) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ensemble.ID == "" || h.ensemble.ID == e.ID {
		h.ensemble = e
	}
}

// move switches the client from its old ensemble to a new one, because the
// configured addresses now lead to the new ensemble. It does nothing if another
// Link has already moved the client.
func (h *Home) move(from, to Ensemble) {
	h.mu.Lock()
	first := h.ensemble.ID == from.ID
	if first {
		h.ensemble, h.status.Members = to, nil
	}
	h.mu.Unlock()
	if first {
		h.Log.Warn("the addresses lead to another ensemble now: this client's sessions end, and new ones open there",
			"from", from.ID, "to", to.ID)
	}
}

func (h *Home) warn(limit *logging.Limit, msg string, args ...any) {
	if quiet, ok := limit.Allow(); ok {
		h.Log.Warn(msg, append(args, "more", quiet)...)
	}
}

// disowns reports whether the Welcome w comes from a member of an ensemble
// other than e.
func (e Ensemble) disowns(w *Welcome) bool {
	return e.ID != "" && w.Code == state.ErrClusterMismatch
}

const (
	// strayAnswers is how many consecutive responses from other ensembles make
	// the client conclude that its own ensemble was replaced. This rule applies
	// only if all addresses lead to other ensembles. One response per address
	// would not be enough, because an address may belong to a load balancer
	// that has just one wrong backend.
	strayAnswers = 8

	// strayPatience is how long most addresses must lead to the same other
	// ensemble before the client concludes that its own ensemble was replaced.
	// This rule is for the case in which the remaining addresses do not
	// respond. The client waits because the members at those addresses may only
	// be restarting, rather than gone permanently.
	strayPatience = time.Minute
)

// strays tracks the addresses whose last response came from an ensemble other
// than the client's. The client uses it to tell whether single addresses are
// wrong, or its whole ensemble has been replaced (RS-13).
type strays struct {
	byAddr map[string]stray
	inARow int
}

type stray struct {
	ensemble Ensemble
	since    time.Time
}

func (s *strays) add(addr string, e Ensemble) {
	if s.byAddr == nil {
		s.byAddr = map[string]stray{}
	}
	if have, ok := s.byAddr[addr]; !ok || have.ensemble.ID != e.ID {
		s.byAddr[addr] = stray{e, time.Now()}
	}
	s.inARow++
}

// remove records that an attempt to connect to addr had any outcome other than
// a response from another ensemble.
func (s *strays) remove(addr string) {
	delete(s.byAddr, addr)
	s.inARow = 0
}

// all reports whether every address in servers leads to another ensemble.
func (s *strays) all(servers []string) bool {
	for _, addr := range servers {
		if _, ok := s.byAddr[addr]; !ok {
			return false
		}
	}
	return len(servers) > 0
}

// successor looks for an ensemble that has replaced the client's own. Its first
// result is the best candidate, namely the foreign ensemble to which the most
// servers lead. Its second result reports whether there is enough evidence of
// the replacement (see strayAnswers and strayPatience).
func (s *strays) successor(servers []string) (most Ensemble, replaced bool) {
	all, lasting := map[string]int{}, map[string]int{}
	for _, addr := range servers {
		x, ok := s.byAddr[addr]
		if !ok {
			continue
		}
		id := x.ensemble.ID
		all[id]++
		if all[id] >= all[most.ID] {
			most = x.ensemble
		}
		if time.Since(x.since) >= strayPatience {
			lasting[id]++
		}
	}
	return most, s.all(servers) && s.inARow >= strayAnswers || lasting[most.ID] > len(servers)/2
}
