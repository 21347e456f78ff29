// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// This file checks whether a backup fits before it is restored (D81).
//
// The ordinary size limit in a space budget cannot tell whether a backup fits.
// That limit is derived from the ratio of size to memory of the znodes that the
// tree has now, and the znodes in a backup may have a different ratio. A budget
// therefore also has backupLimits, which do not depend on the current tree.
//
// A member checks these limits while it decodes the backup, so a backup that is
// far too large never fills the memory. The limit on the memory for both trees
// exists only where the kernel would kill the process for using too much
// memory, and MaxDataBytes does not override it.

// These constants are the indexes into backupLimits. The limits are encoded in
// this order in the messages between members.
const (
	treeSize        = iota // the maximum size of the tree, from MaxDataBytes and the disk
	treeMemory             // the memory that the tree may use
	bothTrees              // the memory for the current tree and the backup together, under a hard limit
	bothTreesAndLog        // like bothTrees, for a member whose log, with the backup's parts, is in memory
	backupLimitKinds
)

const (
	// A backup may exceed a limit by the limit divided by overshootShare, and
	// at most by maxOvershoot. This tolerance lets a backup of a full tree be
	// restored. A full tree is slightly over its limit, because of the batches
	// that were in flight and the small ephemerals that are admitted beyond the
	// limit.
	overshootShare = 8
	maxOvershoot   = 2 * maxLeaseMargin

	// smallBackup is the memory up to which a backup is assumed to fit next to
	// any tree, because it needs no more memory than a burst of writes does.
	smallBackup = 16 << 20
)

// backupLimit is a limit in bytes, with a description of what sets the limit.
// The zero value means no limit.
type backupLimit struct {
	bytes int64
	why   string
}

func (l backupLimit) below(bytes int64) bool { return l.bytes > 0 && l.bytes < bytes }

// refuses reports whether a backup is too large to replace the current tree,
// given the sizes of both. A backup that is no larger than the current tree is
// always accepted. The tree may be far above a limit that was lowered, and a
// restore that does not grow the tree must still work then.
func (l backupLimit) refuses(backup, present int64) bool {
	backup -= min(l.bytes/overshootShare, maxOvershoot)
	return l.below(backup) && present < backup
}

// backupLimits has one limit of each kind.
type backupLimits [backupLimitKinds]backupLimit

// lower replaces the limit of the given kind with to, if to is stricter.
func (l *backupLimits) lower(kind int, to backupLimit) {
	if l[kind].bytes == 0 || to.below(l[kind].bytes) {
		l[kind] = to
	}
}

// BackupGate checks whether there is enough disk space and memory to restore
// one backup. It implements backup.Limits.
type BackupGate struct {
	space *Space
	own   backupLimits
	all   backupLimits // the strictest limits among this member and the voters
}

// BackupGate returns a gate that checks a backup against the current limits. If
// the member has just started and does not know the voters' limits yet,
// BackupGate first waits for them for up to maxSpaceWait, as a write does.
func (s *Space) BackupGate(ctx context.Context) *BackupGate {
	select {
	case <-s.learned:
	case <-time.After(maxSpaceWait):
	case <-ctx.Done():
	case <-s.node.life.done():
	}
	return &BackupGate{s, s.ownBudget().backup, s.budget(true).backup}
}

// OpenGate returns a gate that accepts every backup.
func (s *Space) OpenGate() *BackupGate { return &BackupGate{space: s} }

// Tree returns ErrNoSpace if a backup whose znodes have the cost c is too large
// to replace the current tree.
func (g *BackupGate) Tree(c state.Cost) error {
	const advice = "raise that limit, or restore a subtree with zkctl restore"
	present := g.present()
	if l := g.all[treeSize]; l.refuses(c.Size, present.Size) {
		return noSpace("they exceed the tree's size limit of %d, set by %s: "+advice, l.bytes, l.why)
	}
	if l := g.all[treeMemory]; l.refuses(c.Memory, present.Memory) {
		return noSpace("in memory they exceed the tree's limit of %d, set by %s: "+advice, l.bytes, l.why)
	}
	// During a restore, a member first holds the encoded parts of the backup,
	// and then the decoded znodes, so it needs the larger of the two amounts.
	return g.besideTree(&g.all, max(peakMemory(c), c.Size), c.Size)
}

func (g *BackupGate) present() (c state.Cost) {
	g.space.node.machine.ReadAny(func(st *state.State) { c = st.Cost() })
	return c
}

// peakMemory estimates the most memory that a tree with the cost c can take. It
// adds a third to the overhead, meaning the memory that the znodes take beyond
// their size. The state underestimates that overhead, and the garbage collector
// falls behind when there are many small objects.
func peakMemory(c state.Cost) int64 { return c.Memory + max(c.Memory-c.Size, 0)/3 }

// Text checks whether there is enough memory to convert a zkctl backup into a
// state. The argument is the memory that the conversion needs. The method
// returns ErrNoSpace if this member cannot spare that much in addition to its
// current tree.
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

// Refuse builds the error for a rejected restore, and counts the rejection in
// the metrics. The why argument is the error that the Tree or Text method has
// returned. The bytes argument is the size that the znodes take in the backup.
func (g *BackupGate) Refuse(bytes int64, why error) error {
	g.space.stats.NoSpace.Add(1)
	g.space.stats.Failures.Add(1)
	return &zkerr.Error{Op: "restore", Code: state.ErrNoSpace, Err: fmt.Errorf(
		`the znodes to restore take %d bytes in the backup; %w; see "If a restore is refused" in docs/recovery.md`,
		bytes, zkerr.UnlessCode(why))}
}
