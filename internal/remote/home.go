// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"log/slog"
	"sync"
	"time"

	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/state"
)

// Home is the ensemble that a client belongs to: that of its first session. The
// Links of a client share it, so that a new session does not stray either.
type Home struct {
	Log *slog.Logger

	strayed, refused, unprovided, unreached logging.Limit // of the warnings

	mu       sync.Mutex // guards the fields below; their lists are replaced, never changed
	ensemble Ensemble
	status   Status
}

// Status is what the Links of a client have found out.
type Status struct {
	Servers  []string // as discovered last
	Members  []string // some of the addresses that the members have announced
	Err      error    // of the last connection or attempt that failed
	FailedAt time.Time
}

// Status returns a copy whose lists the caller must not change.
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

// learnMembers notes what a member of e has said of the others, if anything.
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

// learn notes what a member has said of its ensemble.
func (h *Home) learn(e Ensemble) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ensemble.ID == "" || h.ensemble.ID == e.ID {
		h.ensemble = e
	}
}

// move follows the addresses to another ensemble, unless another Link already has.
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

// disowns reports whether w comes from a member of another ensemble than e.
func (e Ensemble) disowns(w *Welcome) bool {
	switch {
	case w.Old:
		return e.upgraded()
	case e.ID == "": // a member of an earlier release has opened the session
		return w.Code == state.ErrOtherHistory
	}
	return w.Code == state.ErrClusterMismatch
}

const (
	// strayAnswers is how many answers in a row must come from other ensembles
	// if all addresses lead there. One address may be a load balancer's, with one
	// stray behind it.
	strayAnswers = 8

	// strayPatience is how long most addresses must lead to one other ensemble
	// if the rest do not answer. Those may be gone for good, or only restart.
	strayPatience = time.Minute
)

// strays are the addresses whose last answer came from another ensemble. They
// tell a stray address from an ensemble that was replaced (RS-13).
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

// remove notes any other outcome of an attempt.
func (s *strays) remove(addr string) {
	delete(s.byAddr, addr)
	s.inARow = 0
}

// all reports whether each of servers is a stray.
func (s *strays) all(servers []string) bool {
	for _, addr := range servers {
		if _, ok := s.byAddr[addr]; !ok {
			return false
		}
	}
	return len(servers) > 0
}

// successor returns the ensemble that most of servers lead to, and whether it
// has replaced the client's own.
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
