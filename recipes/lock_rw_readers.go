// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// A reader must find the writers among any number of other readers. So the names
// of our readers begin alike: in byte order they lie together, and a listing
// jumps over them. No writer's name begins so, because of the UUID's version.
const (
	curatorReaders = layout.Protected + "00000000-0000-" + string(ownUUIDVersion)
	kazooReaders   = "000000000000" + string(ownUUIDVersion)
)

// nearbySiblings is how many siblings a reader tries in the order of the queue,
// before it lists the writers.
const nearbySiblings = 4

// readerPrefix returns the name of a new reader, with the common beginning.
func readerPrefix(l Layout) string {
	common := curatorReaders
	if l == Kazoo {
		common = kazooReaders
	}
	return common + contenderPrefix(layout.Read, l)[len(common):]
}

// precedingWriter is zk.Session.Preceding for a reader.
func (l waitQueue) precedingWriter(ctx context.Context, s *zk.Session, path string) (zk.Znode, bool, error) {
	tried, writer := 0, false
	z, found, err := s.Preceding(ctx, path, func(name string) bool {
		tried, writer = tried+1, l.blocks(name)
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

// firstWriter returns the writer with the lowest number.
func (l waitQueue) firstWriter(ctx context.Context, s *zk.Session, dir string) (zk.Znode, bool, error) {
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

// writers lists the writers of dir, and jumps over our readers. It may miss a
// writer that comes or goes during the listing, but no other.
func (l waitQueue) writers(ctx context.Context, s *zk.Session, dir string) (names []string, err error) {
	for after, more := "", true; more; {
		more = false
		for name, err := range s.ChildrenSeq(ctx, dir, after) {
			if noNode(err) {
				break
			}
			if err != nil {
				return nil, err
			}
			after, more = beyondReaders(name)
			if more {
				break
			}
			if l.blocks(name) {
				names = append(names, name)
			}
		}
	}
	return names, nil
}

// beyondReaders returns a bound after all readers that begin as name does.
func beyondReaders(name string) (bound string, ok bool) {
	for _, common := range [...]string{curatorReaders, kazooReaders} {
		// Hex digits follow the common beginning, and "g" sorts after them all.
		bound = common + "g"
		if strings.HasPrefix(name, common) && name < bound {
			return bound, true
		}
	}
	return "", false
}

// compareContenders orders names as the wait queue does.
func compareContenders(a, b string) int {
	x, _ := zk.Sequence(a)
	y, _ := zk.Sequence(b)
	return cmp.Or(cmp.Compare(x, y), cmp.Compare(a, b))
}

// statOf returns a znode without its data. As with Preceding, it has only its
// path if the session may not read it.
func statOf(ctx context.Context, s *zk.Session, path string) (zk.Znode, bool, error) {
	st, found, err := s.Exists(ctx, path)
	if noAuth(err) {
		found, err = true, nil
	}
	return zk.Znode{Path: path, Stat: st}, found, err
}
