// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"hash/fnv"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/fault"
)

// itemsMark separates the two parts of the data that an instance publishes in
// the group: its ID, and a digest of its list of shards.
const itemsMark = " items:"

// itemList is an immutable list of a Partitioner's shards.
type itemList struct {
	names  []string // sorted and distinct
	hashes []uint64 // hashes[i] is the hash of names[i]
	mark   string   // itemsMark followed by a digest of names
}

func newItemList(path string, items []string) (*itemList, error) {
	l, digest := &itemList{names: distinct(items)}, fnv.New64a()
	for _, item := range l.names {
		if strings.Contains(item, "/") || zk.ValidPath(zkpath.Join(path, item)) != nil {
			return nil, fault.BadArgument("partition", path, "an item that cannot be the name of a znode")
		}
		digest.Write(append([]byte(item), 0))
		l.hashes = append(l.hashes, weight("", item))
	}
	l.mark = itemsMark + strconv.FormatUint(digest.Sum64(), 16)
	return l, nil
}

func (l *itemList) has(item string) bool {
	_, found := slices.BinarySearch(l.names, item)
	return found
}

// of returns the shard that key belongs to, or "" if there are no shards. It
// uses rendezvous hashing, and must return the same result in every release.
func (l *itemList) of(key string) (item string) {
	if l.has(key) {
		return key
	}
	hash, highest := weight(key, ""), uint64(0)
	for i, h := range l.hashes {
		if w := mix(hash ^ h); i == 0 || w > highest {
			item, highest = l.names[i], w
		}
	}
	return item
}

// SetItems replaces the list of shards, either before Run or while Run is
// running. From then on, the Items field is ignored. Call SetItems on every
// instance at about the same time, for example whenever a [Live] that holds the
// list changes.
//
// The ownership of shards changes after the delay set by [Partitioner.Quiet]:
// shards that were added to the list get an owner, and shards that were removed
// from it are released. If shards are assigned by [Rendezvous], all other
// shards keep their owners. If the tree or a quota is full, the change may be
// delayed until there is space, and Run logs a warning.
//
// As soon as an instance calls SetItems, it maps keys to the new list of
// shards. An instance that still has the old list may therefore map the same
// key to a different shard. Even then, no shard has two owners.
//
// SetItems does not block, and causes Run to make one write. If a shard's name
// is not a valid znode name, SetItems returns [zk.ErrBadArguments] and changes
// nothing.
func (p *Partitioner) SetItems(items []string) error {
	list, err := newItemList(p.Path, items)
	if err != nil {
		return err
	}
	p.mu.Lock()
	p.list, p.replaced = list, true
	p.mu.Unlock()
	p.itemsSet.Notify()
	return nil
}

func (p *Partitioner) items() (*itemList, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.itemsLocked()
}

func (p *Partitioner) itemsLocked() (_ *itemList, err error) {
	if p.list == nil {
		p.list, err = newItemList(p.Path, p.Items)
	}
	return p.list, err
}
