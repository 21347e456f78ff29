// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/subject"
	"github.com/zk/zk/internal/util/zkpath"
)

// Sync implements session.Backend.
func (s *Session) Sync(ctx context.Context, at session.Target, opt session.ReadOption) error {
	switch {
	case opt < 0 && !s.m.Ensemble.Reads.Fresh(ctx, time.Duration(-opt)):
		return at.Reject(state.ErrStale, "")
	case opt == session.Linearizable && s.ReadOnly:
		return session.RejectReadOnly(at.Op, at.Path)
	case opt == session.Linearizable:
		if err := s.m.Await(ctx, Current, at.Op, at.Path); err != nil {
			return err
		}
		// An ensemble that yields lacks the writes of the other one. It suspends
		// its sessions, but a local session has no lease to lose.
		if s.isLocal() {
			if why := s.m.Ensemble.Membership.Outnumbered(); why != "" {
				return at.Reject(state.ErrClusterMismatch, why)
			}
		}
		return s.abandoned.Await(ctx, at)
	}
	return nil
}

// Read calls fn with the state while holding the read lock. If fn returns a
// nonzero code, Read converts the code to an error.
func (s *Session) Read(ctx context.Context, op, path string, fn func(*state.State) state.Code) error {
	if err := s.m.Await(ctx, Loaded, op, path); err != nil {
		return err
	}
	code := s.m.Replica.serveRead(func(t *state.State) state.Code {
		if s.hasExpired() {
			return state.ErrSessionExpired
		}
		return fn(t)
	})
	if code != 0 {
		return s.RejectRead(op, path, code)
	}
	return nil
}

// hasExpired reports whether the session has expired. A read must check this
// after it has obtained the state, because a restore or a quorum recovery may
// have replaced the tree while the read was waiting.
//
// After a restore or a recovery, the tree lacks the ephemeral znodes of all
// earlier sessions, although those sessions' leases may still be running. An
// expired session that read this tree could wrongly conclude that the owners of
// those znodes have gone.
func (s *Session) hasExpired() bool {
	why, _ := s.Ended()
	return why == state.ErrSessionExpired
}

// CountScanned adds n to the metric of scanned znodes. A function that is
// passed to Read or View.Read calls it with the number of znodes that it has
// visited.
func (s *Session) CountScanned(n int) { s.m.Replica.countScanned(n) }

// find returns a znode if the session may read it (DM-46).
func (s *Session) find(t *state.State, full string) (*state.Znode, state.Code) {
	return t.Get(full, s.Identities())
}

// Get implements session.Backend.
func (s *Session) Get(
	ctx context.Context, at session.Target, r *watch.Receiver,
) (node session.Node, z state.Zxid, err error) {
	err = s.readAndWatch(ctx, &at, r, func(t *state.State) state.Code {
		z = t.Zxid
		n, code := s.find(t, at.Full)
		if code != 0 {
			return code
		}
		node.Path, node.Data, node.Null, node.Stat = at.Full, n.Data(), n.Null, n.Stat()
		return s.watchOnce(r, at.Full, watch.OnceData)
	})
	return node, z, err
}

// GetCopy implements session.Backend.
func (s *Session) GetCopy(ctx context.Context, at session.Target, r *watch.Receiver) ([]byte, state.Stat, error) {
	n, _, err := s.Get(ctx, at, r)
	return n.Copy(), n.Stat, err
}

// Exists implements session.Backend.
func (s *Session) Exists(
	ctx context.Context, at session.Target, r *watch.Receiver,
) (st state.Stat, ok bool, z state.Zxid, err error) {
	err = s.readAndWatch(ctx, &at, r, func(t *state.State) state.Code {
		z = t.Zxid
		path := at.Full
		switch n, code := s.find(t, path); {
		case code == 0:
			st, ok = n.Stat(), true
		case code == state.ErrNoAuth:
			return code
		case r != nil && r == s.events: // a listener does not validate its client's paths
			path = s.watcher.Path(path)
		}
		return s.watchOnce(r, path, watch.OnceData)
	})
	return st, ok, z, err
}

// Children implements session.Backend.
func (s *Session) Children(
	ctx context.Context, at session.Target, r *watch.Receiver,
) (names []string, st state.Stat, z state.Zxid, err error) {
	list := lister{replica: s.m.Replica}
	err = s.readAndWatch(ctx, &at, r, func(t *state.State) state.Code {
		z = t.Zxid
		n, code := s.find(t, at.Full)
		if code != 0 {
			return code
		}
		st = n.Stat()
		list.begin(n)
		return s.watchOnce(r, at.Full, watch.OnceChildren)
	})
	if err != nil {
		return nil, st, z, err
	}
	return list.finish(), st, z, nil
}

// lister collects the names of a znode's children. It lists a small directory
// immediately. For a large directory it takes a snapshot of the children, and
// reads that snapshot later in steps, so that the listing does not delay writes
// for long.
type lister struct {
	replica *Replica
	names   []string
	dir     string
	rest    *state.Content
}

// begin captures the children that n has now. The caller holds the read lock.
func (l *lister) begin(n *state.Znode) {
	l.dir = n.Path()
	if n.NumChildren() <= stepSize {
		l.names = make([]string, 0, n.NumChildren())
		l.collect(&n.Content)
		return
	}
	l.rest = l.replica.detachChildren(n)
}

// collect appends the names of c's children. The caller holds the read lock,
// which collect releases briefly between steps of stepSize names, so c must be
// a snapshot if it has more children than that.
//
// All steps belong to one walk of the b-tree. A walk that resumes at a name is
// twice as slow, because package btree searches every node for that name.
func (l *lister) collect(c *state.Content) {
	// Compute once where a child's name starts within its path. Searching each
	// path for its last slash would load every path from memory.
	start := len(strings.TrimSuffix(l.dir, "/")) + 1
	state.ChildrenAfter(c, l.dir, "", func(n *state.Znode) bool {
		if len(l.names)%stepSize == 0 && len(l.names) > 0 {
			l.replica.admitWriter()
		}
		l.names = append(l.names, n.Path()[start:])
		return true
	})
}

// finish reads any remaining names, and returns the complete list. The caller
// must not hold the lock.
func (l *lister) finish() []string {
	if l.rest != nil {
		l.names = make([]string, 0, l.rest.NumChildren())
		l.replica.ReadAny(func(*state.State) { l.collect(l.rest) })
	}
	l.replica.countScanned(len(l.names))
	return l.names
}

// GetACL implements session.Backend.
func (s *Session) GetACL(
	ctx context.Context, at session.Target,
) (acl []state.ACL, st state.Stat, z state.Zxid, err error) {
	err = s.Read(ctx, at.Op, at.Path, func(t *state.State) (code state.Code) {
		z = t.Zxid
		acl, st, code = t.GetACL(at.Full, s.Identities())
		return code
	})
	return withoutRespellings(acl), st, z, err
}

// withoutRespellings removes duplicate x509 entries from an ACL that is about
// to be returned. The same certificate subject can be stored in several
// spellings, and an entry is dropped if the ACL has the same entry in the usual
// spelling. This matters for a script that revokes access by reading the ACL,
// removing the spelling that it knows, and writing the ACL back. If the script
// saw the other spellings, it would write them back too, and revoke nothing
// (DM-109).
func withoutRespellings(acl []state.ACL) []state.ACL {
	certificates := map[state.ACL]bool{}
	for _, a := range acl {
		if a.Scheme == state.SchemeX509 {
			certificates[a] = true
		}
	}
	return slices.DeleteFunc(acl, func(a state.ACL) bool {
		if len(certificates) < 2 || a.Scheme != state.SchemeX509 {
			return false
		}
		usual := state.ACL{Perm: a.Perm, Scheme: a.Scheme, ID: subject.Usual(a.ID)}
		return usual != a && certificates[usual]
	})
}

// ScanNames implements session.Backend.
func (s *Session) ScanNames(
	ctx context.Context, at session.Target, after string, buf []string,
) (p session.Page[string], err error) {
	p.Use(buf)
	err = s.Read(ctx, at.Op, at.Path, func(t *state.State) state.Code {
		n, code := s.find(t, at.Full)
		if code != 0 {
			return code
		}
		state.ChildrenAfter(&n.Content, at.Full, after, func(c *state.Znode) bool {
			return p.Add(zkpath.Base(c.Path()))
		})
		s.CountScanned(len(p.Items()))
		return 0
	})
	return p, err
}

// ScanNumbered implements session.Backend.
func (s *Session) ScanNumbered(
	ctx context.Context, at session.Target, after string, buf []session.Node,
) (p session.Page[session.Node], err error) {
	p.Use(buf)
	var from *state.Znode
	if after != "" {
		from = state.Named(zkpath.Join(at.Full, after))
	}
	err = s.Read(ctx, at.Op, at.Path, func(t *state.State) state.Code {
		n, code := s.find(t, at.Full)
		if code != 0 {
			return code
		}
		passed := 0
		n.Numbered(from, func(c *state.Znode) bool {
			passed++
			return !c.ACL().Allows(state.PermRead, s.Identities()) || p.Add(nodeOf(c.Path(), &c.Content))
		})
		s.CountScanned(passed)
		return 0
	})
	return p, err
}

func nodeOf(path string, c *state.Content) session.Node {
	return session.Node{Path: path, Data: c.Data(), Null: c.Null, Stat: c.Stat()}
}

// Preceding implements session.Backend.
func (s *Session) Preceding(
	ctx context.Context, at session.Target, match func(name string) bool,
) (found session.Node, readable bool, err error) {
	err = s.Read(ctx, at.Op, at.Path, func(t *state.State) state.Code {
		if at.Full == "/" {
			return state.ErrNoNode
		}
		n, code := s.find(t, at.Full)
		if code != 0 {
			return code
		}
		_, code = s.find(t, zkpath.Parent(at.Full))
		if code != 0 {
			return code
		}
		passed := 0
		sibling := t.Precedes(n, func(name string) bool {
			passed++
			return match(name)
		})
		s.CountScanned(passed)
		if sibling == nil {
			return 0
		}
		found.Path = sibling.Path()
		readable = sibling.ACL().Allows(state.PermRead, s.Identities())
		if readable {
			found = nodeOf(found.Path, &sibling.Content)
		}
		return 0
	})
	return found, readable, err
}

// Descendants implements zk.Listener.Descendants.
func (s *Session) Descendants(ctx context.Context, path string) (count int, z state.Zxid, err error) {
	few := true
	err = s.Read(ctx, "descendants", path, func(t *state.State) state.Code {
		z = t.Zxid
		n, code := s.find(t, path)
		switch {
		case code != 0:
			return code
		case path == "/":
			count = t.Size().Znodes - 1
			return 0
		}
		few = state.Descendants(n, func(*state.Znode) bool {
			count++
			return count < stepSize
		})
		s.CountScanned(count)
		return 0
	})
	if err != nil || few {
		return count, z, err
	}
	v, err := s.Pin(ctx)
	if err != nil {
		return 0, z, err
	}
	defer v.Release()
	count = -1 // the walk also visits the znode itself
	w := walker{view: v, root: session.At("walk", path)}
	for more := true; more; {
		more, err = w.visit(func(*state.Znode, *state.Content) { count++ })
	}
	return max(count, 0), v.Zxid(), err
}
