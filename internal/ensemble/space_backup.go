// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// A budget's limit holds for such znodes as the tree has now. A backup may have others,
// so the budget also has limits that do not depend on the tree (D81).

// These index backupLimits. Their order is that of the message.
const (
	treeSize        = iota // from MaxDataBytes and the disk
	treeMemory             // the tree's share of the memory
	bothTrees              // the memory for the present tree and the backup, under a hard limit
	bothTreesAndLog        // the same on a member that has the backup's parts in its log, in memory
	backupLimitKinds
)

const (
	// A full tree is above its limit by the batches that were in flight, and by the
	// ephemerals of the margin. So its backup may be too: by this share, up to maxOvershoot.
	overshootShare = 8
	maxOvershoot   = 2 * maxLeaseMargin

	// smallBackup takes no more memory than a burst of writes, so it fits beside any tree.
	smallBackup = 16 << 20
)

// backupLimit is a number of bytes, and what sets it. The zero value is no limit.
type backupLimit struct {
	bytes int64
	why   string
}

func (l backupLimit) below(bytes int64) bool { return l.bytes > 0 && l.bytes < bytes }

// refuses reports whether a backup is too large to replace the present tree. That may be
// far above a limit which was lowered, and a restore that does not grow it must still work.
func (l backupLimit) refuses(backup, present int64) bool {
	backup -= min(l.bytes/overshootShare, maxOvershoot)
	return l.below(backup) && present < backup
}

// backupLimits has one limit of each kind.
type backupLimits [backupLimitKinds]backupLimit

// lower lets the smaller limit of that kind count.
func (l *backupLimits) lower(kind int, to backupLimit) {
	if l[kind].bytes == 0 || to.below(l[kind].bytes) {
		l[kind] = to
	}
}

// BackupGate judges one backup. It implements backup.Limits.
type BackupGate struct {
	space *Space
	own   backupLimits
	all   backupLimits // of this member and the voters
}

// BackupGate returns the gate for a restore. Like a write, it waits a little if the member
// has just started, and does not know the voters' limits yet.
func (s *Space) BackupGate(ctx context.Context) *BackupGate {
	select {
	case <-s.learned:
	case <-time.After(maxSpaceWait):
	case <-ctx.Done():
	case <-s.node.life.done():
	}
	return &BackupGate{s, s.ownBudget().backup, s.budget(true).backup}
}

// OpenGate returns a gate that refuses no backup.
func (s *Space) OpenGate() *BackupGate { return &BackupGate{space: s} }

// Tree returns ErrNoSpace unless znodes of that cost can replace the tree.
func (g *BackupGate) Tree(c state.Cost) error {
	const advice = "raise that limit, or restore a subtree with zkctl restore"
	present := g.present()
	if l := g.all[treeSize]; l.refuses(c.Size, present.Size) {
		return noSpace("they exceed the tree's size limit of %d, set by %s: "+advice, l.bytes, l.why)
	}
	if l := g.all[treeMemory]; l.refuses(c.Memory, present.Memory) {
		return noSpace("in memory they exceed the tree's limit of %d, set by %s: "+advice, l.bytes, l.why)
	}
	return g.besideTree(&g.all, max(peakMemory(c), c.Size), c.Size) // a member has first the parts, then the znodes
}

func (g *BackupGate) present() (c state.Cost) {
	g.space.node.machine.Read(func(st *state.State) { c = st.Cost() })
	return c
}

// peakMemory counts a third more for what znodes take beyond their size. The state's
// estimate of that is low, and the collector falls behind among many small objects.
func peakMemory(c state.Cost) int64 { return c.Memory + max(c.Memory-c.Size, 0)/3 }

// Text returns ErrNoSpace unless this member can spare so much memory to read a backup.
func (g *BackupGate) Text(memory int64) error { return g.besideTree(&g.own, memory, 0) }

func (g *BackupGate) besideTree(limits *backupLimits, memory, logged int64) error {
	if memory <= smallBackup {
		return nil
	}
	present := peakMemory(g.present())
	l := limits[bothTrees]
	if !l.below(present + memory) {
		l, memory = limits[bothTreesAndLog], memory+logged
	}
	if !l.below(present + memory) {
		return nil
	}
	return noSpace("they do not fit beside the present tree, which takes %d of the %d bytes that %s has for both: "+
		"purge queues or delete znodes first, add memory, or use zkctl restore", present, l.bytes, l.why)
}

func noSpace(format string, args ...any) error {
	return &zkerr.Error{Code: state.ErrNoSpace, Err: fmt.Errorf(format, args...)}
}

// Refuse counts a refusal by Tree or Text, and returns the error for a backup of so many bytes.
func (g *BackupGate) Refuse(bytes int64, why error) error {
	g.space.stats.NoSpace.Add(1)
	g.space.stats.Failures.Add(1)
	return &zkerr.Error{Op: "restore", Code: state.ErrNoSpace, Err: fmt.Errorf(
		`the znodes to restore take %d bytes in the backup; %w; see "If a restore is refused" in docs/recovery.md`,
		bytes, zkerr.UnlessCode(why))}
}
