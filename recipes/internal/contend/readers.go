// SPDX-License-Identifier: Apache-2.0

package contend

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/fault"
)

// A reader of an RWLock has to find the writers ahead of it, however many other
// readers there are. To keep that cheap, the names of all readers that this
// package creates start with one of these prefixes. The readers then sort next
// to each other in byte order, and a listing can skip them all in one step. No
// writer's name has such a prefix, because the prefix includes a version digit
// that no random UUID has.
const (
	curatorReaders = layout.Protected + "00000000-0000-" + string(OwnUUIDVersion)
	kazooReaders   = "000000000000" + string(OwnUUIDVersion)
)

// nearbySiblings is how many of its nearest predecessors a reader examines one
// by one in search of a writer, before it falls back to listing all writers.
const nearbySiblings = 4

// ReaderPrefix returns the name of a new reader's znode, without the sequence
// number. The name starts with curatorReaders or kazooReaders.
func ReaderPrefix(l Layout) string {
	common := curatorReaders
	if l == Kazoo {
		common = kazooReaders
	}
	return common + Prefix(layout.Read, l)[len(common):]
}

// precedingWriter returns the nearest writer ahead of the reader at path. It
// gives the same result as zk.Session.Preceding, but avoids visiting every
// reader in between.
func (l WaitQueue) precedingWriter(ctx context.Context, s *zk.Session, path string) (zk.Znode, bool, error) {
	tried, writer := 0, false
	z, found, err := s.Preceding(ctx, path, func(name string) bool {
		tried, writer = tried+1, l.Blocks(name)
		return writer || tried == nearbySiblings
	})
	if err != nil || !found || writer {
		return z, found, err
	}
	dir, own := zkpath.Split(path)
	for {
		names, err := l.writers(ctx, s, dir)
		names = slices.DeleteFunc(names, func(name string) bool { return compareContenders(name, own) > 0 })
		if err != nil || len(names) == 0 {
			return zk.Znode{}, false, err
		}
		nearest := zkpath.Join(dir, slices.MaxFunc(names, compareContenders))
		if z, found, err := statOf(ctx, s, nearest); found || err != nil {
			return z, found, err
		}
	}
}

// firstWriter returns the writer in dir that has the lowest sequence number.
func (l WaitQueue) firstWriter(ctx context.Context, s *zk.Session, dir string) (zk.Znode, bool, error) {
	for {
		names, err := l.writers(ctx, s, dir)
		if err != nil || len(names) == 0 {
			return zk.Znode{}, false, err
		}
		first := zkpath.Join(dir, slices.MinFunc(names, compareContenders))
		if z, found, err := statOf(ctx, s, first); found || err != nil {
			return z, found, err
		}
	}
}

// writers lists the names of the writers in dir, skipping over the readers that
// this package created. It can miss a writer only if that writer's znode is
// created or deleted during the listing.
func (l WaitQueue) writers(ctx context.Context, s *zk.Session, dir string) (names []string, err error) {
	for after, more := "", true; more; {
		more = false
		for name, err := range s.ChildrenSeq(ctx, dir, after) {
			if fault.NoNode(err) {
				break
			}
			if err != nil {
				return nil, err
			}
			after, more = beyondReaders(name)
			if more {
				break
			}
			if l.Blocks(name) {
				names = append(names, name)
			}
		}
	}
	return names, nil
}

// beyondReaders reports whether name starts with one of this package's reader
// prefixes. If so, it returns a string that sorts after all readers with that
// prefix, from which a listing can continue.
func beyondReaders(name string) (bound string, ok bool) {
	for _, common := range [...]string{curatorReaders, kazooReaders} {
		// The prefix is followed by hex digits, and "g" sorts after all of
		// them.
		bound = common + "g"
		if strings.HasPrefix(name, common) && name < bound {
			return bound, true
		}
	}
	return "", false
}

// compareContenders orders znode names as the wait queue does: by sequence
// number, and then by name.
func compareContenders(a, b string) int {
	x, _ := zk.Sequence(a)
	y, _ := zk.Sequence(b)
	return cmp.Or(cmp.Compare(x, y), cmp.Compare(a, b))
}

// statOf returns the path and Stat of a znode, without its data. Like
// zk.Session.Preceding, it returns only the path if the session may not read
// the znode.
func statOf(ctx context.Context, s *zk.Session, path string) (zk.Znode, bool, error) {
	st, found, err := s.Exists(ctx, path)
	if fault.NoAuth(err) {
		found, err = true, nil
	}
	return zk.Znode{Path: path, Stat: st}, found, err
}
