// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"go.etcd.io/bbolt"
)

// inode is a file or a directory, on a file system that promises no more than
// POSIX does. It has what processes see, what the disk has, and the changes in
// between.
type inode struct {
	names, syncedNames map[string]*inode // nil for a file
	moves              []move
	syncs              int // that had moves

	data, synced []byte
	writes       []write
	sector       int // is written whole or not at all
}

// move creates a name if from is "", removes one if to is "", or renames.
type move struct {
	from, to string
	node     *inode
}

func (m move) apply(names map[string]*inode) {
	if names[m.from] == m.node {
		delete(names, m.from)
	}
	if m.to != "" {
		names[m.to] = m.node
	}
}

type write struct {
	at   int
	data []byte
}

func (w write) apply(b []byte) []byte {
	b = append(b, make([]byte, max(w.at+len(w.data)-len(b), 0))...)
	copy(b[w.at:], w.data)
	return b
}

func newDirInode() *inode {
	return &inode{names: map[string]*inode{}, syncedNames: map[string]*inode{}}
}

func (n *inode) move(m move) {
	m.apply(n.names)
	n.moves = append(n.moves, m)
}

func (n *inode) write(w write) {
	n.data = w.apply(n.data)
	n.writes = append(n.writes, write{w.at, bytes.Clone(w.data)})
}

func (n *inode) sync() {
	n.syncs += min(len(n.moves), 1)
	for _, w := range n.writes {
		n.synced = w.apply(n.synced)
	}
	n.syncedNames, n.moves, n.writes = maps.Clone(n.names), nil, nil
}

// losePower keeps any subset of the changes of each directory, and of the sectors
// of each write.
func (n *inode) losePower(chance *rand.Rand) {
	share := []float64{0, 0.5, 0.5, 1}[chance.IntN(4)]
	for _, m := range n.moves {
		if chance.Float64() < share {
			m.apply(n.syncedNames)
		}
	}
	for _, w := range n.writes {
		for len(w.data) > 0 {
			k := min(len(w.data), n.sector-w.at%n.sector)
			if chance.Float64() < share {
				n.synced = write{w.at, w.data[:k]}.apply(n.synced)
			}
			w = write{w.at + k, w.data[k:]}
		}
	}
	n.names, n.data, n.moves, n.writes = maps.Clone(n.syncedNames), bytes.Clone(n.synced), nil, nil
	for _, name := range slices.Sorted(maps.Keys(n.names)) {
		n.names[name].losePower(chance)
	}
}

var errKilled = errors.New("killed")

// process is the file system as one process has it, until it is killed at one of
// its calls. It needs a synctest bubble: each call takes a time that follows from
// the seed, and so does the order of the calls of different goroutines.
type process struct {
	root    *inode
	seed    uint64
	risk    float64 // of being killed at a sync of changes; other calls have less
	sector  int
	room    uint64
	scratch string // a real directory, for bbolt

	mu       sync.Mutex // guards the inodes, and the field below
	killedAt string
}

func (p *process) killed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.killedAt != ""
}

// call runs do on the inode at path, unless the process is killed first.
func (p *process) call(op, path string, do func(*inode) error) error {
	return p.riskyCall(op, path, func() float64 { return p.risk / 100 }, do)
}

// sync is where a kill does most harm, so most kills come here. The first syncs of
// a directory get even more, because they happen only once in its life.
func (p *process) sync(path string, node func() *inode) error {
	return p.riskyCall("sync", path, func() float64 {
		switch n := node(); {
		case len(n.moves) > 0 && n.syncs < 3:
			return 3 * p.risk
		case len(n.moves) > 0:
			return p.risk
		case len(n.writes) > 0:
			return p.risk / 8
		}
		return p.risk / 100
	}, func(*inode) error { node().sync(); return nil })
}

func (p *process) riskyCall(op, path string, risk func() float64, do func(*inode) error) error {
	h := fnv.New64a()
	fmt.Fprint(h, op, path, time.Now().UnixNano())
	chance := rand.New(rand.NewPCG(p.seed, h.Sum64()))
	time.Sleep(1 + time.Duration(chance.Int64N(int64(time.Millisecond))))
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.killedAt == "" && chance.Float64() < risk() {
		p.killedAt = op + " " + path
	}
	if p.killedAt != "" {
		return &fs.PathError{Op: op, Path: path, Err: errKilled}
	}
	return do(p.find(path))
}

// find returns the inode at a path, or nil.
func (p *process) find(path string) *inode {
	if path == "." {
		return p.root
	}
	if dir := p.find(filepath.Dir(path)); dir != nil {
		return dir.names[filepath.Base(path)]
	}
	return nil
}

func (p *process) folder(path string) folder { return processDir{p, path} }

func (p *process) mkdir(path string) error {
	return p.call("mkdir", filepath.Dir(path), func(dir *inode) error {
		if dir == nil {
			return fs.ErrNotExist
		}
		if name := filepath.Base(path); dir.names[name] == nil {
			dir.move(move{to: name, node: newDirInode()})
		}
		return nil
	})
}

func (p *process) ancestors(path string) (dirs []string, _ error) {
	for path != "." {
		path = filepath.Dir(path)
		dirs = append(dirs, path)
	}
	return dirs, nil
}

type processDir struct {
	p    *process
	path string
}

func (d processDir) free() (uint64, bool) { return d.p.room, true }

func (d processDir) list() (names []string, err error) {
	err = d.p.call("list", d.path, func(dir *inode) error {
		names = slices.Sorted(maps.Keys(dir.names))
		return nil
	})
	return names, err
}

func (d processDir) sync() error {
	return d.p.sync(d.path, func() *inode { return d.p.find(d.path) })
}

func (d processDir) create(name string) (writer, error) {
	f := &processFile{d.p, name, &inode{sector: d.p.sector}}
	return f, d.p.call("create "+name, d.path, func(dir *inode) error {
		if dir.names[name] != nil {
			return fs.ErrExist
		}
		dir.move(move{to: name, node: f.node})
		return nil
	})
}

// with runs do on a file that exists.
func (d processDir) with(op, name string, do func(dir, file *inode)) error {
	return d.p.call(op+" "+name, d.path, func(dir *inode) error {
		if dir.names[name] == nil {
			return fs.ErrNotExist
		}
		do(dir, dir.names[name])
		return nil
	})
}

func (d processDir) open(name string) (r reader, size int64, err error) {
	err = d.with("open", name, func(_, file *inode) { r, size = &processFile{d.p, name, file}, int64(len(file.data)) })
	return r, size, err
}

func (d processDir) edit(name string) (e editor, err error) {
	err = d.with("edit", name, func(_, file *inode) { e = &processFile{d.p, name, file} })
	return e, err
}

func (d processDir) rename(from, to string) error {
	return d.with("rename", from, func(dir, file *inode) { dir.move(move{from, to, file}) })
}

func (d processDir) remove(name string) error {
	if err := d.with("remove", name, func(dir, file *inode) { dir.move(move{name, "", file}) }); err != fs.ErrNotExist {
		return err
	}
	return nil
}

type processFile struct {
	p    *process
	name string
	node *inode
}

func (f *processFile) ReadAt(b []byte, at int64) (int, error) {
	f.p.mu.Lock()
	defer f.p.mu.Unlock()
	return bytes.NewReader(f.node.data).ReadAt(b, at)
}

func (f *processFile) Write(b []byte) (int, error) { return f.WriteAt(b, int64(len(f.node.data))) }

// WriteAt takes two steps, so that a kill may come in between.
func (f *processFile) WriteAt(b []byte, at int64) (int, error) {
	half := len(b) / 2
	half = max(half-(int(at)+half)%f.node.sector, 0)
	for _, w := range []write{{int(at), b[:half]}, {int(at) + half, b[half:]}} {
		if err := f.p.call("write", f.name, func(*inode) error { f.node.write(w); return nil }); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

func (f *processFile) Sync() error {
	return f.p.sync(f.name, func() *inode { return f.node })
}

func (f *processFile) Close() error { return nil }

// boltSector is what bbolt takes for granted of a disk.
const boltSector = 512

// processBolt is bbolt on a real copy of a file. What it changes there goes to
// the file in bbolt's own order: the pages, a sync, the meta page, a sync.
type processBolt struct {
	Votes
	file *processFile
	real string
	page int
}

func (*process) probe(string) error { return nil }

func (p *process) bolt(path string) (Votes, error) {
	d, name := p.folder(filepath.Dir(path)), filepath.Base(path)
	if _, err := d.create(name); err != nil && err != fs.ErrExist {
		return nil, err
	}
	b := &processBolt{file: &processFile{p, name, p.find(path)}, real: filepath.Join(p.scratch, name), page: 1024}
	b.file.node.sector = boltSector
	if err := cmp.Or(os.RemoveAll(b.real), os.WriteFile(b.real, b.file.node.data, 0o600)); err != nil {
		return nil, err
	}
	s, err := openBoltVotes(b.real, &bbolt.Options{
		PageSize: b.page, NoSync: true, NoGrowSync: true, NoFreelistSync: true,
	})
	if err != nil {
		return nil, err
	}
	b.Votes = s
	if len(b.file.node.data) > 0 {
		b.page = int(native.Uint32(b.file.node.data[boltPageHeader+8:]))
	}
	if err := b.commit(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return b, nil
}

func (b *processBolt) Set(key, val []byte) error { return cmp.Or(b.Votes.Set(key, val), b.commit()) }

func (b *processBolt) commit() error {
	now, err := os.ReadFile(b.real)
	for _, part := range [][2]int{{2 * b.page, len(now)}, {0, 2 * b.page}} {
		for at := part[0]; at < part[1] && err == nil; at += b.page {
			if old := b.file.node.data; at >= len(old) || !bytes.HasPrefix(old[at:], now[at:at+b.page]) {
				_, err = b.file.WriteAt(now[at:at+b.page], int64(at))
			}
		}
		err = cmp.Or(err, b.file.Sync())
	}
	return err
}
