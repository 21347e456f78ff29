// SPDX-License-Identifier: Apache-2.0

package layout

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/zkpath"
)

// Kind is a kind of contender. A contender's name has a random part, the mark of
// its kind, and a sequence number.
type Kind uint8

// The kinds. kazoo has one mark for Lock, Latch and Write, and none for Lease.
const (
	Lock  Kind = iota // for a lock, a semaphore's wait queue, or Curator's LeaderSelector
	Latch             // for Curator's LeaderLatch
	Read              // for the read lock of a read-write lock
	Write             // for its write lock
	Lease             // a unit of a semaphore that is held
)

// Protected begins the names of Curator's and go-zookeeper's contenders.
const Protected = "_c_"

var marks = [...]struct{ curator, kazoo string }{
	Lock:  {"-lock-", "__lock__"},
	Latch: {"-latch-", "__lock__"},
	Read:  {"-__READ__", "__rlock__"},
	Write: {"-__WRIT__", "__lock__"},
	Lease: {"-lease-", ""},
}

// CuratorMark returns what Curator writes between the UUID and the number.
func (k Kind) CuratorMark() string { return marks[k].curator }

// CuratorPrefix returns a contender's name in Curator's layout, without its
// sequence number.
func (k Kind) CuratorPrefix(uuid string) string { return Protected + uuid + marks[k].curator }

// KazooPrefix is CuratorPrefix for kazoo's layout.
func (k Kind) KazooPrefix(uuid string) string {
	return strings.ReplaceAll(uuid, "-", "") + marks[k].kazoo
}

// Parse reports whether a name is a contender of this kind, and if so whether it
// has kazoo's layout. All contenders ignore other names.
func (k Kind) Parse(name string) (kazoo, ok bool) {
	if _, ok := zkpath.Sequence(name); !ok {
		return false, false
	}
	name = strings.TrimRight(name, "0123456789")
	if id, ok := strings.CutSuffix(name, marks[k].kazoo); ok && marks[k].kazoo != "" {
		return true, IsHex(id, 32)
	}
	id, ok := strings.CutSuffix(name, marks[k].curator)
	if !ok {
		return false, false
	}
	id, ok = strings.CutPrefix(id, Protected)
	return false, ok && (IsUUID(id) || IsHex(id, 32))
}

// Contends reports whether a name is a contender of this kind.
func (k Kind) Contends(name string) bool {
	_, ok := k.Parse(name)
	return ok
}

// LockNumber returns the place of a contender for a lock, or -1 for another name.
// Unlike Lock.Contends, it also accepts the plain lock-0000000001 of ZooKeeper's
// manual.
func LockNumber(name string) int64 {
	prefix := strings.TrimRight(name, "0123456789")
	n, err := strconv.ParseInt(name[len(prefix):], 10, 64)
	if err != nil || !strings.HasSuffix(prefix, "lock-") && !Lock.Contends(name) {
		return -1
	}
	return n
}

// Queued reports whether tools, which do not know the recipe of a directory, list
// a name in its wait queue.
func Queued(name string) bool {
	return LockNumber(name) >= 0 || Read.Contends(name) || Write.Contends(name) || Latch.Contends(name)
}

// SortQueue puts the names of contenders in the order of their wait queue.
func SortQueue(names []string) {
	slices.SortFunc(names, func(a, b string) int {
		i, _ := zkpath.Sequence(a)
		j, _ := zkpath.Sequence(b)
		return cmp.Or(cmp.Compare(i, j), cmp.Compare(a, b))
	})
}

// Holders returns how many contenders at the head of a wait queue hold the lock:
// all readers up to the first that is none, or else the first contender alone.
// The others wait. So does a znode among them that no session owns: it blocks the
// lock, but nobody holds it. name returns the name of a contender's znode.
func Holders[C any](queue []C, name func(C) string) int {
	readers := 0
	for readers < len(queue) && Read.Contends(name(queue[readers])) {
		readers++
	}
	return min(max(readers, 1), len(queue))
}
