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

// NamespaceStats holds the request statistics of one namespace. A namespace is
// a child of the root, such as /app, together with all znodes below it.
//
// A transaction can touch several namespaces, but is counted in at most one. A
// successful transaction counts in the namespace of its first step. If a quota
// rejects a step, the transaction counts in that step's namespace. Reads of a
// single znode are counted, but reads of several znodes are not. A server keeps
// statistics for the first 256 namespaces that it sees, and ignores any further
// ones.
type NamespaceStats struct {
	Read          zk.Summary[int64] // the sizes of the replies to reads, in bytes
	Written       zk.Summary[int64] // the sizes of the writes that were applied, in bytes
	QuotaExceeded int64             // the number of writes that a quota has rejected
}

// maxNamespaces is the maximum number of namespaces that have counters. It
// keeps clients from using up memory by accessing many different top-level
// znodes.
const maxNamespaces = 256

// namespaces holds the counters of each namespace, meaning each child of the
// root, that clients have accessed.
type namespaces struct {
	mu  sync.Mutex // guards the map, but not the counters in it
	all map[string]*namespace
}

// namespace holds the counters from which one NamespaceStats is built.
type namespace struct {
	read, written zk.Recorder[int64]
	exceeded      atomic.Int64
}

// topOf returns the first element of a path, or "" for the root.
func topOf(path string) string {
	top, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	return top
}

// countReply adds the answered request r to the counters of its namespace. size
// is the size of the reply in bytes.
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

// of looks up the counters for the namespace (the child of the root) that
// contains path, and creates them if necessary. It returns nil if path is the
// root itself. It also returns nil for a new namespace if maxNamespaces
// namespaces already have counters.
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
	s.all[strings.Clone(top)] = n // Clone the key, so that the map does not keep the whole path in memory.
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
