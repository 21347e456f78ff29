// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// candidacy is what this process knows of its own candidate beyond the tree. The
// znode of a lost leadership stays until its deletion arrives, which in a partition
// it does not. An observer may have another Election and another session, so the
// candidacies belong to the process.
type candidacy struct {
	key   candidacyKey
	grant atomic.Pointer[grant] // from the election until end
	lost  context.Context
	lose  context.CancelFunc
}

// candidacyKey has a candidate's name without its number, which is unique. It has the
// member's id too, because the members of one process share nothing.
type candidacyKey struct{ member, name string }

func candidacyKeyOf(s *zk.Session, name string) candidacyKey {
	key := candidacyKey{name: strings.TrimRight(name, "-0123456789")}
	if m := s.Member(); m != nil {
		key.member = m.ID()
	}
	return key
}

// maxLostCandidacies bounds those that are remembered. A session that has ended cannot
// tell when its znode goes.
const maxLostCandidacies = 4096

var candidacies struct {
	byKey sync.Map

	mu   sync.Mutex     // guards lost
	lost []candidacyKey // oldest first
}

// newCandidacy comes before the znode, so that no observer sees that first.
func newCandidacy(s *zk.Session, prefix string) *candidacy {
	c := &candidacy{key: candidacyKeyOf(s, prefix)}
	c.lost, c.lose = context.WithCancel(context.Background())
	candidacies.byKey.Store(c.key, c)
	return c
}

// candidacyOf returns nil for the znode of another process.
func candidacyOf(s *zk.Session, z zk.Znode) *candidacy {
	if z.Stat.Czxid == 0 {
		return nil
	}
	found, _ := candidacies.byKey.Load(candidacyKeyOf(s, zkpath.Base(z.Path)))
	c, _ := found.(*candidacy)
	return c
}

// elected makes c end with r. A resignation that is confirmed within the lease is no
// loss: observers go straight to the next leader.
func (c *candidacy) elected(r *grant) {
	c.grant.Store(r)
	context.AfterFunc(r.ctx, func() {
		select {
		case <-r.gone:
		case <-r.lease.Done():
		}
		c.end(r.lease.Err() != nil)
	})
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

// over reports whether the candidate is known to have lost. c may be nil.
func (c *candidacy) over() bool {
	if c == nil {
		return false
	}
	r := c.grant.Load()
	return c.lost.Err() != nil || r != nil && errors.Is(r.lost(), ErrLost)
}

// afterLoss is context.AfterFunc for the loss of c, which may be nil.
func (c *candidacy) afterLoss(fn func()) (stop func() bool) {
	if c == nil {
		return func() bool { return false }
	}
	return context.AfterFunc(c.lost, fn)
}
