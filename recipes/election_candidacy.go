// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/contend"
)

// candidacy records whether one of this process's own candidates has lost its
// leadership, so that Election.Leader and Election.Observe do not report it as
// the leader. The tree alone cannot tell them: the old leader's znode stays in
// this member's copy until the deletion is replicated, which does not happen
// during a partition.
//
// Candidacies are kept in a process-wide table, because the code that observes
// the election may use a different Election value and a different session than
// the candidate.
type candidacy struct {
	key   candidacyKey
	grant atomic.Pointer[contend.Grant] // set from when the candidate is elected until end is called
	lost  context.Context
	lose  context.CancelFunc
}

// candidacyKey identifies a candidacy by the name of the candidate's znode
// without the sequence number, which is already unique. The key also includes
// the member's ID, because several members in one process must not share state.
type candidacyKey struct{ member, name string }

func candidacyKeyOf(s *zk.Session, name string) candidacyKey {
	key := candidacyKey{name: strings.TrimRight(name, "-0123456789")}
	if m := s.Member(); m != nil {
		key.member = m.ID()
	}
	return key
}

// maxLostCandidacies is how many lost candidacies the process remembers. A
// fixed bound is needed because a session that has ended cannot find out when
// its znode is deleted, and so when the entry is no longer needed.
const maxLostCandidacies = 4096

var candidacies struct {
	byKey sync.Map

	mu   sync.Mutex     // guards lost
	lost []candidacyKey // oldest first
}

// newCandidacy registers a candidacy. Call it before creating the candidate's
// znode, so that no observer can see the znode without finding its candidacy.
func newCandidacy(s *zk.Session, prefix string) *candidacy {
	c := &candidacy{key: candidacyKeyOf(s, prefix)}
	c.lost, c.lose = context.WithCancel(context.Background())
	candidacies.byKey.Store(c.key, c)
	return c
}

// candidacyOf returns the candidacy for the candidate znode z, or nil if z
// belongs to another process.
func candidacyOf(s *zk.Session, z zk.Znode) *candidacy {
	if z.Stat.Czxid == 0 {
		return nil
	}
	found, _ := candidacies.byKey.Load(candidacyKeyOf(s, zkpath.Base(z.Path)))
	c, _ := found.(*candidacy)
	return c
}

// elected records that candidate c has become the leader with grant r, and
// arranges for c to end when r does.
//
// If the leader resigns, and the ensemble confirms that while the session's
// lease is still valid, the leadership does not count as lost. Observers then
// go straight to the next leader, without seeing "no leader" in between.
func (c *candidacy) elected(r *contend.Grant) {
	c.grant.Store(r)
	r.AfterEnd(c.end)
}

func (c *candidacy) end(lost bool) {
	defer c.grant.Store(nil)
	if !lost {
		candidacies.byKey.Delete(c.key)
		return
	}
	c.lose()
	candidacies.mu.Lock()
	defer candidacies.mu.Unlock()
	candidacies.lost = append(candidacies.lost, c.key)
	if len(candidacies.lost) > maxLostCandidacies {
		candidacies.byKey.Delete(candidacies.lost[0])
		candidacies.lost = candidacies.lost[1:]
	}
}

// over reports whether the candidate is known to have lost its leadership. It
// returns false if c is nil.
func (c *candidacy) over() bool {
	if c == nil {
		return false
	}
	r := c.grant.Load()
	return c.lost.Err() != nil || r != nil && errors.Is(r.Err(), ErrLost)
}

// afterLoss arranges for fn to run when candidacy c is lost, like
// context.AfterFunc. If c is nil, fn never runs.
func (c *candidacy) afterLoss(fn func()) (stop func() bool) {
	if c == nil {
		return func() bool { return false }
	}
	return context.AfterFunc(c.lost, fn)
}
