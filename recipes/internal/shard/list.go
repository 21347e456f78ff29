// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"hash/fnv"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/fault"
)

// List is an immutable list of shards. A nil List has no shards.
type List struct {
	names  []string // sorted and distinct
	hashes []uint64 // hashes[i] is the hash of names[i], after startMix
	digest digest
}

// NewList returns the list of the given shards, for the group at path.
func NewList(path string, items []string) (*List, error) {
	for _, item := range items {
		if item == "" || strings.Contains(item, "/") || zk.ValidPath(zkpath.Join(path, item)) != nil {
			return nil, fault.BadArgument("partition", path, "an item that cannot be the name of a znode")
		}
	}
	return listOf(slices.Compact(slices.Sorted(slices.Values(items)))), nil
}

func listOf(names []string) *List {
	l, sum := &List{names: names, hashes: make([]uint64, len(names))}, fnv.New64a()
	for i, item := range names {
		sum.Write(append([]byte(item), 0))
		l.hashes[i] = startMix(weight("", item))
	}
	l.digest = digest(sum.Sum64())
	return l
}

func (l *List) all() []string {
	if l == nil {
		return nil
	}
	return l.names
}

func (l *List) has(item string) bool {
	_, found := slices.BinarySearch(l.all(), item)
	return found
}

// Of returns the shard that key belongs to, or "" if there are no shards. It
// uses rendezvous hashing, and must return the same result in every release.
func (l *List) Of(key string) (item string) {
	if l.has(key) {
		return key
	}
	if len(l.hashes) == 0 {
		return ""
	}
	return l.names[heaviest(l.hashes, startMix(weight(key, "")))]
}

// heaviest returns the first index at which a shard's hash, combined with the
// key's hash by xor and mixed, has the highest value.
//
// Every request pays for this loop, so it does only the middle step of mix for
// each shard. The first step distributes over xor, and is already applied to the
// arguments. The last step keeps the upper 31 bits, which rule out most shards.
func heaviest(shards []uint64, key uint64) (best int) {
	var highest, least uint64
	for i, h := range shards {
		if x := continueMix(key ^ h); x >= least {
			if w := finishMix(x); w > highest {
				best, highest, least = i, w, w>>33<<33
			}
		}
	}
	return best
}

// partSize is the size of the parts in which a list is stored. A full tree
// still accepts an ephemeral znode of this size.
const partSize = 768

// parts returns the stored form of l.
func (l *List) parts() [][]byte {
	var text []byte
	for _, item := range l.names {
		text = append(append(text, item...), '/')
	}
	return slices.Collect(slices.Chunk(text, partSize))
}

// joinParts returns the list with the digest d, or nil if parts, which are
// keyed by their position, are not that list's stored form.
func joinParts(d digest, parts map[int]string) *List {
	var text strings.Builder
	for i := 0; parts[i] != ""; i++ {
		text.WriteString(parts[i])
	}
	names := strings.Split(text.String(), "/")
	if l := listOf(names[:len(names)-1]); l.digest == d {
		return l
	}
	return nil
}

// Rendezvous returns the member that recipes.Rendezvous chooses for a shard.
func Rendezvous(members []string, item string) (best string) {
	var highest uint64
	for _, m := range members {
		if h := weight(m, item); best == "" || h > highest {
			best, highest = m, h
		}
	}
	return best
}

// weight hashes an instance's ID and a shard's name with FNV-1a, and mixes the
// result so that similar names get unrelated hashes. The result must never
// change, because all releases have to compute the same assignment.
func weight(member, item string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(member))
	h.Write([]byte{0}) // a separator that no znode's name contains
	h.Write([]byte(item))
	return mix(h.Sum64())
}

// mix makes every bit of the result depend on every bit of x.
func mix(x uint64) uint64 { return finishMix(continueMix(startMix(x))) }

func startMix(x uint64) uint64 { return x ^ x>>30 }

func continueMix(x uint64) uint64 {
	x *= 0xbf58476d1ce4e5b9
	return (x ^ x>>27) * 0x94d049bb133111eb
}

func finishMix(x uint64) uint64 { return x ^ x>>31 }
