// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/test/testsize"
)

var crashSeeds = flag.Int("crash.seeds", 0, "how many directories go through the crash model")

// promised is what a member has acknowledged, or has found at a start.
type promised struct {
	storage  string
	boots    uint64
	term     uint64
	vote     string
	snapshot position
	log      naive // after the snapshot
}

func (p promised) last() uint64 { return max(p.snapshot.index, p.log.last()) }

func (p promised) String() string {
	return fmt.Sprintf("{term %d, vote %q, snapshot %v, log %d to %d}",
		p.term, p.vote, p.snapshot, p.log.first(), p.log.last())
}

func (p promised) equal(o promised) bool {
	return p.term == o.term && p.vote == o.vote && p.snapshot == o.snapshot && same(p.log, o.log)
}

// running is an open store with all its parts.
type running struct {
	*Store
	snapshots raft.SnapshotStore
	segments  *Segments
	votes     Votes
	who       Identity
}

var memberDir = filepath.Join("var", "zk", "member")

// start opens the directory in the order in which a member does.
func (r *running) start(p *process) error {
	if err := makeTopDir(p, memberDir); err != nil {
		return err
	}
	f, err := makeDir(p, filepath.Join(memberDir, "snapshots"))
	if err != nil {
		return err
	}
	files, err := openFiles(f, quiet)
	if err != nil {
		return err
	}
	if r.votes, err = openVotes(p, memberDir, "raft.db", "log"); err != nil {
		return err
	}
	if f, err = makeDir(p, filepath.Join(memberDir, "log")); err != nil {
		return err
	}
	if r.segments, err = openSegments(f, smallSegment, incarnationOf(r.votes) == 0); err != nil {
		return err
	}
	if r.Store, err = Open(Config{Log: r.segments, Stable: r.votes, CacheBytes: -1}); err != nil {
		return err
	}
	if r.snapshots, err = r.GuardSnapshots(files); err != nil {
		return err
	}
	r.who, err = r.Boot("a")
	return err
}

func (r *running) stop() {
	if r.Store != nil {
		r.Close()
	}
	if r.segments != nil {
		r.segments.Close()
	}
	if r.votes != nil {
		r.votes.Close()
	}
}

func stateAt(end position) string { return fmt.Sprint("the state at ", end) }

// read returns what raft finds.
func (r *running) read() (p promised, err error) {
	p = promised{storage: r.who.Storage, boots: r.who.Incarnation >> 32, term: r.Term()}
	if term, candidate, err := r.vote(r.direct); err == nil {
		p.vote = fmt.Sprint(string(candidate), term)
	}
	metas, err := r.snapshots.List()
	if err != nil {
		return p, err
	}
	if len(metas) > 0 {
		p.snapshot = position{metas[0].Index, metas[0].Term}
		if _, data, err := loadSnapshot(r.snapshots, metas[0].ID); err != nil || data != stateAt(p.snapshot) {
			return p, errors.Join(fmt.Errorf("snapshot %v has %q", p.snapshot, data), err)
		}
	}
	first, last := r.bounds()
	if last > 0 && last < p.snapshot.index {
		return p, fmt.Errorf("the log ends at %d, before the snapshot %v", last, p.snapshot)
	}
	for i := max(first, p.snapshot.index+1); i <= last; i++ {
		var l raft.Log
		if err := r.ReadLog(i, &l); err != nil {
			return p, err
		}
		p.log = append(p.log, l)
	}
	return p, nil
}

// next chooses what raft does next, and returns what is promised once that is done.
func (r *running) next(chance *rand.Rand, p promised) (_ promised, name string, do func() error) {
	switch n := chance.IntN(20); {
	case n == 0 || p.term == 0:
		p.term += 2 // term 1 is forgotten if nothing follows it
		return p, "term", func() error { return r.SetUint64(keyTerm, p.term) }
	case n == 1:
		p.vote = fmt.Sprint("b", p.term)
		return p, "vote", func() error { return vote(r.Store, p.term, "b") }
	case n == 2 && len(p.log) > 0:
		from, to := p.log[chance.IntN(len(p.log))].Index, p.last()
		p.log = p.log.without(from, to)
		return p, "truncate", func() error { return r.DeleteRange(from, to) }
	case n < 6 && len(p.log) > 1:
		l := p.log[1+chance.IntN(len(p.log)-1)]
		p.snapshot, p.log = position{l.Index, l.Term}, p.log.without(0, l.Index)
		return p, "snapshot", func() error {
			_, err := save(r.snapshots, l.Index, l.Term, stateAt(p.snapshot))
			return err
		}
	case n == 6:
		end := position{p.last() + 2, p.term}
		if len(p.log) > 1 && p.log[1].Term < p.term && chance.IntN(2) == 0 {
			end.index = p.log[1].Index // it conflicts with the log
		}
		p.snapshot, p.log = end, nil
		return p, "install", func() error {
			_, err := save(r.snapshots, end.index, end.term, stateAt(end))
			return cmp.Or(err, r.DeleteRange(r.bounds()), r.StoreLog(entry(end.index, end.term, "")))
		}
	case n < 10:
		keep := chance.Int64N(2) * chance.Int64N(smallSegment)
		return p, "trim", func() error { return r.Trim(keep) }
	case n == 10:
		return p, "make room", func() error { r.MakeRoom(1 << 40); return r.Prune() }
	}
	var logs []*raft.Log
	for range 1 + chance.IntN(3) {
		size := chance.IntN([]int{20, smallSegment / 2, smallSegment / 2, 5 * smallSegment}[chance.IntN(4)])
		l := entry(p.last()+1, p.term, fmt.Sprint(chance.Int(), strings.Repeat("x", size)))
		logs, p.log = append(logs, l), append(slices.Clip(p.log), bareEntry(l))
	}
	return p, "append", func() error { return r.StoreLogs(logs) }
}

// firstFormat returns a function that makes a directory as the first releases
// wrote it, with the log in the file of votes.
func firstFormat(t *testing.T) func(root *inode) promised {
	dir := t.TempDir()
	firstRelease(t, filepath.Join(dir, "raft.db"), false, 150) // two segments on a small volume
	file, err1 := os.ReadFile(filepath.Join(dir, "raft.db"))
	votes, log, err2 := CopyBolt(dir, "raft.db")
	s, err3 := Open(Config{Log: log, Stable: votes})
	who, err4 := s.identity()
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		t.Fatal(err)
	}
	p := promised{who.Storage, 1, 3, "b3", position{99, 2}, contentsOf(t, s).Logs}
	snapshots := NewMemory(quiet)
	id := mustSave(t, snapshots, 99, 2, stateAt(p.snapshot))
	return func(root *inode) promised {
		for path, data := range map[string][]byte{
			"raft.db": file, filepath.Join("snapshots", id): snapshots.folder.(*memory).files[id],
		} {
			n := root
			for name := range strings.SplitSeq(filepath.Join(memberDir, path), string(filepath.Separator)) {
				if n.names[name] == nil {
					n.names[name] = newDirInode()
					n.syncedNames[name] = n.names[name]
				}
				n = n.names[name]
			}
			*n = inode{data: bytes.Clone(data), synced: bytes.Clone(data), sector: boltSector}
		}
		return p
	}
}

// A member's directory goes through kills at any call, clean restarts and power
// losses, in any order. It begins empty or in the first format. It always
// opens, and has all that was acknowledged or found at an earlier start (P1,
// P19).
func TestCrashModel(t *testing.T) {
	old, scratch := firstFormat(t), t.TempDir()
	testsize.Search(t, testsize.Seeds{Count: testsize.Scale(5, 20, 20), Asked: *crashSeeds}, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			root, before := newDirInode(), promised{}
			if seed%4 == 3 {
				before = old(root)
			}
			crashes(t, rand.New(rand.NewPCG(seed, 0)), root, scratch, before)
		})
	})
}

func crashes(t *testing.T, chance *rand.Rand, root *inode, scratch string, before promised) {
	const lives = 16
	after, sector := before, []int{8, 512}[chance.IntN(2)]
	dirty := false // the last process was killed, without a power loss
	for life := range lives {
		p := &process{
			root: root, seed: chance.Uint64(), sector: sector, scratch: scratch,
			risk: []float64{0.05, 0.2}[chance.IntN(2)],
			room: []uint64{0, segmentShare * minSegment}[chance.IntN(2)], // without spares, and with them
		}
		steps, lost := chance.IntN(60), chance.IntN(4) == 0
		if dirty && chance.IntN(4) > 0 { // it relies on what it finds, and the power fails before much is synced
			p.risk, steps, lost = p.risk/10, chance.IntN(1<<chance.IntN(4)), true
		}
		if life == lives-1 {
			p.risk, steps = 0, 0
		}
		var r running
		var found promised
		err := r.start(p)
		if err == nil {
			found, err = r.read()
		}
		if err == nil {
			if !found.equal(before) && !found.equal(after) {
				t.Errorf("found %v, want %v or %v", found, before, after)
			}
			if before.boots > 0 && found.storage != before.storage || found.boots <= before.boots {
				t.Errorf("start %d of %s follows start %d of %s, want a later start of the same storage", found.boots, found.storage, before.boots, before.storage)
			}
			before, after = found, found
		}
		var did []string
		for len(did) < steps && err == nil {
			next, name, do := r.next(chance, before)
			after, did = next, append(did, name)
			err, _ = ends(do)
			if err == nil {
				before = after
			}
		}
		if err != nil && !p.killed() {
			t.Error(err)
		}
		dirty = p.killed() && !lost
		if chance.IntN(4) > 0 {
			p.mu.Lock()
			p.killedAt = cmp.Or(p.killedAt, "rest")
			p.mu.Unlock()
		}
		r.stop()
		t.Logf("life %d: %v, killed at %q, power lost: %v", life, did, p.killedAt, lost)
		if t.Failed() {
			return
		}
		if lost {
			root.losePower(chance)
		}
	}
}
