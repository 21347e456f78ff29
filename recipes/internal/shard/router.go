// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
)

// Router looks up owners for a Partitioner that is not running. It keeps no
// watch, and remembers no owner: a request to an instance that has stopped since
// would fail if the transport hides a failed dial. The zero value is ready for use.
type Router struct {
	last atomic.Pointer[List] // the list of the last lookup
}

// Holder returns the holder of key's shard. own maps the key if no stored list
// is in effect. To save a round trip, Holder reads the lock that the last list
// points to while it checks which list is in effect.
func (r *Router) Holder(ctx context.Context, s *zk.Session, l *Layout, own *List, key string) (Holder, error) {
	var list *List
	checked := make(chan error)
	go func() {
		var err error
		list, err = r.list(ctx, s, l, own)
		checked <- err
	}()
	last := cmp.Or(r.last.Load(), own)
	h, err := readHolderOf(ctx, s, l, last.Of(key))
	if err := <-checked; err != nil {
		return Holder{}, err
	}
	if r.last.Store(list); list.digest != last.digest {
		return readHolderOf(ctx, s, l, list.Of(key))
	}
	return h, err
}

func readHolderOf(ctx context.Context, s *zk.Session, l *Layout, item string) (Holder, error) {
	if item == "" {
		return Holder{}, nil
	}
	st := newState(l)
	err := st.readHolder(ctx, s, item)
	if err == nil && st.holder(item).Token != 0 && st.holder(item).ID == "" {
		err = st.readChildren(ctx, s, l.party)
	}
	return st.holder(item), err
}

func (r *Router) list(ctx context.Context, s *zk.Session, l *Layout, own *List) (*List, error) {
	data, _, err := s.GetString(ctx, l.keys)
	if err != nil && !fault.NoNode(err) {
		return nil, err
	}
	d := parseKeys(data).list
	if d == 0 || d == own.digest {
		return own, nil
	}
	if last := r.last.Load(); last != nil && last.digest == d {
		return last, nil
	}
	st := newState(l)
	if err := st.readChildren(ctx, s, l.lists); err != nil {
		return nil, err
	}
	list := joinParts(d, st.parts[d])
	if list == nil {
		return own, nil // the list has just been replaced, and Do rejects a request that goes astray
	}
	return list, nil
}

// Departed reports whether h is known to be gone, meaning that it has lost the
// lock and that its session is no longer in the group. Losing the lock is not
// enough, because an instance that has handed a shard over will still answer.
func (*Router) Departed(ctx context.Context, s *zk.Session, l *Layout, h Holder) bool {
	st := newState(l)
	return st.readHolder(ctx, s, h.Item) == nil && st.departed(h) &&
		st.readChildren(ctx, s, l.party) == nil && st.departed(h)
}

func (s *state) departed(h Holder) bool {
	return s.holder(h.Item).Token != h.Token &&
		!slices.ContainsFunc(s.members, func(m member) bool { return m.session == h.Session })
}

// readHolder adds the first contender for a shard's lock to s.
func (s *state) readHolder(ctx context.Context, session *zk.Session, item string) error {
	return call.ForEachSequential(ctx, session, s.Lock(item), func(z zk.Znode) bool {
		return s.apply(zk.Znode{}, z) == ""
	})
}

// readChildren adds the children of dir to s.
func (s *state) readChildren(ctx context.Context, session *zk.Session, dir string) error {
	children, err := call.ReadChildren(ctx, session, dir)
	for _, z := range children {
		s.apply(zk.Znode{}, z)
	}
	s.derive(nil)
	return err
}
