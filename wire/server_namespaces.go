// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// NamespaceStats counts the requests for one child of the root and everything
// below it. A transaction counts where its first step is. Only reads of a
// single znode count. At most 256 namespaces have counters, and a server does
// not count those that it meets later.
type NamespaceStats struct {
	Read          zk.Summary[int64] // bytes of answers to reads
	Written       zk.Summary[int64] // bytes of writes that were applied
	QuotaExceeded int64             // writes refused by a quota
}

// maxNamespaces bounds the memory that clients can make the counters use.
const maxNamespaces = 256

// namespaces has the counters of each child of the root that clients have used.
type namespaces struct {
	mu  sync.Mutex // guards the map, and not what is in it
	all map[string]*namespace
}

// namespace has the counters behind one NamespaceStats.
type namespace struct {
	read, written zk.Recorder[int64]
	exceeded      atomic.Int64
}

// topOf returns the first element of a path, or "" for the root.
func topOf(path string) string {
	top, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	return top
}

// countReply counts a request whose reply has size bytes.
func (s *namespaces) countReply(r *request, code zk.Code, size int) {
	switch {
	case r.kind == kindWrite && len(r.ops) > 0 && r.call != nil:
		switch {
		case r.call.Error == nil:
			if n := s.of(r.ops[0].Path()); n != nil {
				n.written.Add(int64(r.size))
			}
		case zk.CodeOf(r.call.Error) == zk.ErrQuotaExceeded:
			refused := max(slices.Index(r.call.Codes, zk.ErrQuotaExceeded), 0)
			if n := s.of(r.ops[refused].Path()); n != nil {
				n.exceeded.Add(1)
			}
		}
	case code == 0:
		switch r.op {
		case zkproto.OpGetData, zkproto.OpExists, zkproto.OpGetChildren, zkproto.OpGetChildren2, zkproto.OpGetACL,
			zkproto.OpCountChildren:
			if n := s.of(r.path); n != nil {
				n.read.Add(int64(size))
			}
		}
	}
}

// of returns the counters of the namespace that a path is in. It returns nil
// for the root, and for a new namespace once there are maxNamespaces.
func (s *namespaces) of(path string) *namespace {
	top := topOf(path)
	if top == "" {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.all[top]
	if n != nil || len(s.all) == maxNamespaces {
		return n
	}
	if s.all == nil {
		s.all = map[string]*namespace{}
	}
	n = &namespace{}
	s.all[strings.Clone(top)] = n // the key is a copy, so that the map does not keep the whole path alive
	return n
}

func (s *namespaces) stats() map[string]NamespaceStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make(map[string]NamespaceStats, len(s.all))
	for name, n := range s.all {
		list[name] = NamespaceStats{n.read.Summary(), n.written.Summary(), n.exceeded.Load()}
	}
	return list
}
