// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"hash/fnv"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// itemsMark separates, in a member's data, its id from a digest of its shards.
const itemsMark = " items:"

// itemList is the shards of a Partitioner. It is immutable.
type itemList struct {
	names  []string // sorted and distinct
	hashes []uint64 // of each name
	mark   string   // itemsMark and the digest
}

func newItemList(path string, items []string) (*itemList, error) {
	l, digest := &itemList{names: distinct(items)}, fnv.New64a()
	for _, item := range l.names {
		if strings.Contains(item, "/") || zk.ValidPath(zkpath.Join(path, item)) != nil {
			return nil, badArgument("partition", path, "an item that cannot be the name of a znode")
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

// of returns the shard of a key, or "" if there are no shards. It uses
// rendezvous hashing, and must give the same result in every release.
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

// SetItems replaces the shards, before Run or while it runs; the field Items no
// longer counts. Call it on every member at about the same time, for example
// whenever a Live that holds the list has changed. After Quiet, new shards get
// an owner and removed ones are released. With Rendezvous no other shard moves.
// A full tree or a quota can put that off until there is room, and Run logs it.
//
// Keys belong to the new shards at once. So while two members have different
// lists, a key can belong to a different item on each. Items themselves never
// have two owners.
//
// It does not wait, and costs Run one write. The error is [zk.ErrBadArguments]
// for a shard that cannot be the name of a znode, and nothing changes then.
func (p *Partitioner) SetItems(items []string) error {
	list, err := newItemList(p.Path, items)
	if err != nil {
		return err
	}
	p.mu.Lock()
	p.list, p.replaced = list, true
	p.mu.Unlock()
	p.itemsSet.notify()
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
