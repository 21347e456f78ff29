// SPDX-License-Identifier: Apache-2.0

package layout

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/util/zkpath"
)

// Kind is a kind of contender, meaning a znode that holds or waits for a lock,
// a leadership or a semaphore. A contender's name consists of a random part, a
// fixed string called the mark that identifies the kind, and a sequence number.
type Kind uint8

// These are the kinds of contender. In kazoo's layout, Lock, Latch and Write
// have the same mark, and Lease has no mark.
const (
	Lock  Kind = iota // for a lock, a semaphore's wait queue, or Curator's LeaderSelector
	Latch             // for Curator's LeaderLatch
	Read              // for the read lock of a read-write lock
	Write             // for the write lock of a read-write lock
	Lease             // a unit of a semaphore that is held
)

// Protected is the prefix with which Curator and go-zookeeper begin the names
// of their contenders.
const Protected = "_c_"

var marks = [...]struct{ curator, kazoo string }{
	Lock:  {"-lock-", "__lock__"},
	Latch: {"-latch-", "__lock__"},
	Read:  {"-__READ__", "__rlock__"},
	Write: {"-__WRIT__", "__lock__"},
	Lease: {"-lease-", ""},
}

// CuratorMark returns the string, such as "-lock-", that Curator puts between
// the UUID and the sequence number in the name of a contender of this kind.
func (k Kind) CuratorMark() string { return marks[k].curator }

// CuratorPrefix returns a contender's name in Curator's layout, without its
// sequence number.
func (k Kind) CuratorPrefix(uuid string) string { return Protected + uuid + marks[k].curator }

// KazooPrefix returns a contender's name in kazoo's layout, without its
// sequence number.
func (k Kind) KazooPrefix(uuid string) string {
	return strings.ReplaceAll(uuid, "-", "") + marks[k].kazoo
}

// Parse reports in ok whether name is the name of a contender of this kind. If
// it is, the first result is true if the name has the form that the kazoo
// library uses, and false if it has Curator's form. Contenders ignore sibling
// znodes whose names have neither form.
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

// Contends reports whether name is the name of a contender of this kind, in
// either layout.
func (k Kind) Contends(name string) bool {
	_, ok := k.Parse(name)
	return ok
}

// LockNumber returns the sequence number in the name of a lock's contender,
// which determines its place in the wait queue. It returns -1 for any other
// name. Unlike Lock.Contends, it also accepts plain names such as
// lock-0000000001, which the lock recipe in ZooKeeper's manual uses.
func LockNumber(name string) int64 {
	prefix := strings.TrimRight(name, "0123456789")
	n, err := strconv.ParseInt(name[len(prefix):], 10, 64)
	if err != nil || !strings.HasSuffix(prefix, "lock-") && !Lock.Contends(name) {
		return -1
	}
	return n
}

// Queued reports whether name is the name of a contender for any kind of lock
// or election. Tools use it to list the wait queue in a directory without
// knowing which recipe the directory belongs to.
func Queued(name string) bool {
	return LockNumber(name) >= 0 || Read.Contends(name) || Write.Contends(name) || Latch.Contends(name)
}

// SortQueue sorts the names of contenders by sequence number, which is the
// order of their wait queue.
func SortQueue(names []string) {
	slices.SortFunc(names, func(a, b string) int {
		i, _ := zkpath.Sequence(a)
		j, _ := zkpath.Sequence(b)
		return cmp.Or(cmp.Compare(i, j), cmp.Compare(a, b))
	})
}

// Holders returns how many contenders at the head of a sorted wait queue hold
// the lock. If the queue begins with readers, all readers before the first
// other contender hold the lock. Otherwise, only the first contender holds it.
// The name callback returns the name of a contender's znode.
//
// Holders looks only at names. If a znode that it counts as a holder is not
// owned by a session, the caller should treat that znode as a waiter instead.
// Such a znode keeps others from getting the lock, although no session holds
// the lock through it.
func Holders[C any](queue []C, name func(C) string) int {
	readers := 0
	for readers < len(queue) && Read.Contends(name(queue[readers])) {
		readers++
	}
	return min(max(readers, 1), len(queue))
}

// GraceSuffix is appended to the path of a lock to name the znode that records
// the grace period of its holder.
const GraceSuffix = "-grace"
