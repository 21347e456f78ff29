// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"context"
	"fmt"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/internal/zkerr"
)

// maxMultiRead limits the total size of the results of one MultiRead, in bytes.
const maxMultiRead = 64 << 20

// Query describes one read of a MultiRead, and receives its result.
type Query struct {
	Path     string
	Children bool // read the names of the children instead of the data

	Code  state.Code // 0, ErrNoNode or ErrNoAuth
	Node  session.Node
	Names []string

	Uncounted int64 // see state.Content.Uncounted
	TTL       int64 // in milliseconds
	Container bool
}

// MultiRead fills in the results of all queries from one consistent state of
// the tree, and returns the zxid of that state.
func (s *Session) MultiRead(ctx context.Context, queries []Query) (z state.Zxid, err error) {
	const op = "multi read"
	m, few := multiRead{queries: queries}, true
	err = s.Read(ctx, op, "", func(t *state.State) state.Code {
		z = t.Zxid
		for i := range queries {
			q := &queries[i]
			n, code := s.find(t, q.Path)
			few = i < 4*state.Chunk && (code != 0 || !q.Children || m.names+n.NumChildren() <= stepSize)
			q.Code = code
			if few && code == 0 {
				m.answer(q, &n.Content, stepSize)
			}
			if !few || m.tooLarge() {
				break
			}
		}
		return 0
	})
	// There is too much to read while holding the read lock just once, so start
	// again and read in steps.
	if err == nil && !few {
		m = multiRead{queries: queries}
		z, err = m.answerInSteps(ctx, s)
	}
	s.CountScanned(m.names)
	if err == nil && m.tooLarge() {
		err = zkerr.Reject(op, "", state.ErrTooLarge,
			fmt.Sprintf("the results are larger than %d MiB", maxMultiRead>>20))
	}
	return z, err
}

// multiRead holds the progress of one MultiRead call.
type multiRead struct {
	queries []Query
	size    int // bytes in the results so far
	names   int // child names in the results so far
}

func (m *multiRead) tooLarge() bool { return m.size > maxMultiRead }

// answerInSteps answers all queries from a View. It releases the read lock
// between steps, so that a large MultiRead does not delay writes for long.
func (m *multiRead) answerInSteps(ctx context.Context, s *Session) (state.Zxid, error) {
	v, err := s.Pin(ctx)
	if err != nil {
		return 0, err
	}
	defer v.Release()
	for i, q := range m.queries {
		m.queries[i] = Query{Path: q.Path, Children: q.Children}
	}
	for rest := m.queries; len(rest) > 0 && err == nil && !m.tooLarge(); {
		if ctx.Err() != nil {
			return v.Zxid(), zkerr.Canceled(ctx, "multi read", "")
		}
		err = v.Read("multi read", "", func(*state.View) state.Code {
			rest = m.step(v, rest)
			return 0
		})
	}
	return v.Zxid(), err
}

// step answers a limited number of the queries in rest, and returns those that
// remain. The caller holds the read lock.
func (m *multiRead) step(v *View, rest []Query) []Query {
	for room := state.Chunk; len(rest) > 0 && room > 0 && !m.tooLarge(); room-- {
		q := &rest[0]
		c, code := v.Find(session.At("", q.Path))
		if code == state.ErrBadArguments {
			code = state.ErrNoNode // no znode can exist at an invalid path
		}
		q.Code = code
		if code == 0 {
			before := m.names
			if !m.answer(q, c, 4*state.Chunk) {
				break
			}
			room -= m.names - before
		}
		rest = rest[1:]
	}
	return rest
}

// answer fills in the result of the query q from c, the content of the queried
// znode. It reports whether the result is complete. A query for children may
// need several calls. Each call continues where the previous call stopped, and
// the limit argument caps how many names it adds.
func (m *multiRead) answer(q *Query, c *state.Content, limit int) (complete bool) {
	q.Node, q.Uncounted = nodeOf(q.Path, c), c.Uncounted()
	q.TTL, q.Container = c.TTL(), c.IsContainer()
	if !q.Children {
		m.size += len(q.Node.Data)
		return true
	}
	after := ""
	if len(q.Names) > 0 {
		after = q.Names[len(q.Names)-1]
	} else {
		q.Names = make([]string, 0, min(c.NumChildren(), (maxMultiRead-m.size)/2))
	}
	state.ChildrenAfter(c, q.Path, after, func(n *state.Znode) bool {
		q.Names = append(q.Names, zkpath.Base(n.Path()))
		m.names++
		m.size += len(n.Path()) - len(q.Path)
		limit--
		return !m.tooLarge() && limit > 0
	})
	return len(q.Names) == c.NumChildren()
}
