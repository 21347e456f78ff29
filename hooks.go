// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"log/slog"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/util/logging"
)

// Hooks holds optional callbacks through which a program can observe a member,
// for example to collect metrics. Nil fields are skipped. The member calls
// hooks synchronously, so they must not block or call back into the member.
type Hooks struct {
	RoleChanged    func(RoleInfo)                  // The role, the term or the leader has changed.
	SessionOpened  func(SessionInfo)               // A session has started on this member.
	SessionEnded   func(SessionInfo)               // A session on this member has ended.
	OpDone         func(OpInfo)                    // A write made through this member has succeeded or failed.
	WatchOverflow  func(path string, id SessionID) // A watch has dropped events.
	SnapshotDone   func(SnapshotInfo)              // Writing a snapshot has succeeded or failed.
	SlowApply      func(d time.Duration, z Zxid)   // Applying the writes up to z took d, which is over 100 ms.
	MembersChanged func([]Peer)                    // This member has applied a new list of members.
}

// OpInfo describes a finished write, for [Hooks.OpDone].
type OpInfo struct {
	Op        string
	Bytes     int
	Took      time.Duration
	Forwarded bool
	Code      Code
}

// SnapshotInfo describes an attempt to write a snapshot, for
// [Hooks.SnapshotDone].
type SnapshotInfo struct {
	Zxid  Zxid
	Bytes int64 // the snapshot's size; only an estimate if the member has neither Dir nor Storage
	Took  time.Duration
	Err   error
}

// forEnsemble returns the hooks that package ensemble calls, adapted to its
// internal types.
func (h *Hooks) forEnsemble() ensemble.Hooks {
	return ensemble.Hooks{
		RoleChanged: adapt(h.RoleChanged, publicRole),
		MembersChanged: adapt(h.MembersChanged, func(list []ensemble.Peer) []Peer {
			return convert(list, func(p ensemble.Peer) Peer { return Peer(p) })
		}),
		SnapshotDone: adapt(h.SnapshotDone, func(i ensemble.SnapshotInfo) SnapshotInfo { return SnapshotInfo(i) }),
		OpDone:       adapt(h.OpDone, func(i ensemble.OpInfo) OpInfo { return OpInfo(i) }),
	}
}

// adapt lets the internal packages call a user's hook, which takes an exported
// type. The returned function takes a value of the corresponding internal type,
// converts it with the given function, and passes the result to the hook. adapt
// returns nil if hook is nil.
func adapt[Internal, Public any](hook func(Public), public func(Internal) Public) func(Internal) {
	if hook == nil {
		return nil
	}
	return func(v Internal) { hook(public(v)) }
}

// warnings forwards warnings from the state machine and the watch table to the
// log and to the user's hooks. Its methods do not block.
type warnings struct {
	log     *slog.Logger
	hooks   *Hooks
	leading func() bool

	overQuota, overflowed logging.Limit
}

// softQuota logs that a write has exceeded the soft quota of path. Every member
// applies that write, so only the leader logs it, to avoid duplicate warnings.
// softQuota runs on Raft's goroutine.
func (w *warnings) softQuota(path string) {
	if !w.leading() {
		return
	}
	if quiet, ok := w.overQuota.Allow(); ok {
		w.log.Warn("soft quota exceeded", "path", path, "more", quiet)
	}
}

// overflow reports that a watch on path has dropped events because its consumer
// is too slow. It is called with the watch table's lock held.
func (w *warnings) overflow(path string, id SessionID) {
	if quiet, ok := w.overflowed.Allow(); ok {
		w.log.Warn("watch overflow: its consumer is too slow", "session", id, "path", path, "more", quiet)
	}
	if hook := w.hooks.WatchOverflow; hook != nil {
		hook(path, id)
	}
}

func (w *warnings) slowApply(took time.Duration, z Zxid) {
	w.log.Warn("slow apply", "took", took, "zxid", z)
	if hook := w.hooks.SlowApply; hook != nil {
		hook(took, z)
	}
}
