// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// replica is a copy of the tree that is kept by a feed alone. A transaction
// that is lost, repeated or out of order does not fit the versions in it.
type replica struct {
	cursor zk.Zxid
	znodes map[string]zk.Znode
}

func (p *replica) apply(u zk.Update) error {
	switch {
	case u.Snapshot:
		p.znodes = map[string]zk.Znode{}
	case u.Zxid < p.cursor || u.Zxid == p.cursor && len(u.Changes) > 0:
		return fmt.Errorf("zxid %v after %v", u.Zxid, p.cursor)
	}
	p.cursor = u.Zxid
	for _, c := range u.Changes {
		old, exists := p.znodes[c.Path]
		fits := exists && old.Stat.Czxid == c.Stat.Czxid
		switch c.Type {
		case zk.EventCreated:
			_, hasParent := p.znodes[path.Dir(c.Path)]
			fits = !exists && (u.Snapshot || hasParent && c.Stat.Czxid == u.Zxid)
		case zk.EventChanged:
			fits = fits && c.Stat.Version == old.Stat.Version+1 && c.Stat.Mzxid == u.Zxid
		default:
			fits = fits && c.Stat.Version == old.Stat.Version && c.Data == old.Data
		}
		if !fits {
			return fmt.Errorf("at %v, %+v does not follow %+v", u.Zxid, c, old)
		}
		p.znodes[c.Path] = c.Znode
		if c.Type == zk.EventDeleted {
			delete(p.znodes, c.Path)
		}
	}
	return nil
}

// feedCheck holds what all readers have seen.
type feedCheck struct {
	mu           sync.Mutex
	replicas     []*replica
	transactions map[zk.Zxid][]zk.Change
	snapshots    int
	stale        int
}

// take applies an update, and compares it with what other readers got.
func (fc *feedCheck) take(p *replica, u zk.Update) error {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	switch other, seen := fc.transactions[u.Zxid]; {
	case u.Snapshot:
		fc.snapshots++
	case len(u.Changes) == 0:
		if u.Stale {
			fc.stale++
		}
	case seen && !slices.Equal(other, u.Changes):
		return fmt.Errorf("transaction %v is %+v, and for another reader %+v", u.Zxid, u.Changes, other)
	default:
		fc.transactions[u.Zxid] = u.Changes
	}
	return p.apply(u)
}

// feedPart has readers of the whole tree that move from member to member. Each
// sees every transaction once and in order, or is given a snapshot (WT-47,
// WT-49, WT-51).
func (r *run) feedPart() part {
	fc := &feedCheck{transactions: map[zk.Zxid][]zk.Change{}}
	work := func(client int, random *rand.Rand) {
		p := &replica{}
		fc.mu.Lock()
		fc.replicas = append(fc.replicas, p)
		fc.mu.Unlock()
		for r.idle(random, 500) {
			s, err := r.source(random)
			if err != nil {
				continue
			}
			r.did("Feed")
			src, stay := zk.SessionSource(s), random.IntN(5000)
			if m := s.Member(); m != nil && random.IntN(3) == 0 { // long enough to meet an expiry (FOLLOW-S1)
				src, stay = m, 5*stay
			}
			ctx, cancel := context.WithTimeout(r.ctx, millis(stay))
			for u, err := range recipes.Follow(ctx, src, "/", zk.FeedOptions{After: p.cursor, Snapshot: true}) {
				if err != nil {
					break
				}
				if err := fc.take(p, u); err != nil {
					r.t.Errorf("feed reader %d: %v", client, err)
					break
				}
			}
			cancel()
		}
	}
	check := func(ctx context.Context, s *zk.Session) (err error) {
		for _, p := range fc.replicas {
			err = errors.Join(err, fc.catchUp(ctx, s, p))
		}
		r.t.Logf("feed: %d transactions, %d snapshots, %d times stale", len(fc.transactions), fc.snapshots, fc.stale)
		return err
	}
	return part{"Feed", 2, work, check}
}

// catchUp brings a replica to the zxid of a View, and compares the two.
func (fc *feedCheck) catchUp(ctx context.Context, s *zk.Session, p *replica) error {
	return s.View(ctx, func(v *zk.View) error {
		f, err := s.Feed(ctx, "/", zk.FeedOptions{After: p.cursor, Progress: true})
		if p.cursor == 0 || errors.Is(err, zk.ErrCompacted) { // this member has installed a snapshot since
			if err == nil {
				f.Close()
			}
			return nil
		}
		if err != nil {
			return err
		}
		for u, err := range f.All() {
			if err == nil && u.Zxid <= v.Zxid() {
				err = fc.take(p, u)
			}
			if err != nil {
				return err
			}
			if u.Zxid >= v.Zxid() {
				break
			}
		}
		have, want := map[string]leaf{}, map[string]leaf{}
		for _, z := range p.znodes {
			have[z.Path] = leaf{z.Stat.Czxid, z.Stat.Mzxid, z.Data}
		}
		for z, err := range v.Walk("/") {
			if err != nil {
				return err
			}
			if !strings.HasPrefix(z.Path, "/zookeeper") {
				want[z.Path] = leaf{z.Stat.Czxid, z.Stat.Mzxid, z.Data}
			}
		}
		if diff := differs(have, want, nil); len(diff) > 0 {
			return errors.New(strings.Join(diff, "\n"))
		}
		return nil
	})
}

func TestFeedChecker(t *testing.T) {
	update := func(kind zk.EventType, zxid zk.Zxid, version int32) zk.Update {
		z := zk.Znode{Path: "/a", Stat: zk.Stat{Czxid: 1, Mzxid: zxid, Version: version}}
		return zk.Update{Zxid: zxid, Changes: []zk.Change{{Type: kind, Znode: z}}}
	}
	created, first, second := update(zk.EventCreated, 1, 0), update(zk.EventChanged, 2, 1), update(zk.EventChanged, 3, 2)
	deleted := update(zk.EventDeleted, 4, 2)
	for name, updates := range map[string][]zk.Update{
		"": {created, first, second, deleted}, "lost": {created, second}, "lost before a delete": {created, first, deleted},
		"repeated": {created, first, first}, "never created": {first},
	} {
		p, err := &replica{znodes: map[string]zk.Znode{"/": {}}}, error(nil)
		for _, u := range updates {
			err = errors.Join(err, p.apply(u))
		}
		if (err == nil) != (name == "") {
			t.Errorf("%q: got %v, want an error for each but the unnamed case", name, err)
		}
	}
}
