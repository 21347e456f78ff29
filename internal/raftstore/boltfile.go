// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"io"
	"math"
	"slices"
)

// CheckBolt validates the structure of a raft-boltdb file, so that bbolt never
// opens a damaged one. It reports damage as a *CorruptError. It passes every
// key in the file and its value, in order, to the given callback.
//
// bbolt cannot be relied on to detect damage, because it has checksums only on
// its two meta pages, and trusts the rest of the file. Damage can make bbolt
// panic on a goroutine of its own, where we cannot recover. It can also make
// bbolt read outside the file, loop forever, or silently miss a bucket, a vote
// or the end of the log. If one meta page is damaged, bbolt rolls back the last
// transaction, which may have stored a vote.
//
// To detect such damage, CheckBolt makes two strict checks. Every page that is
// in use must be laid out exactly as bbolt writes it, and every key must be one
// that this package uses. The values need no check here, because they have
// checksums of their own.
func CheckBolt(r io.ReaderAt, size int64, each func(bucket string, key, val []byte) error) error {
	f := boltFile{r: r, each: each}
	m, err := f.meta(0, size)
	if err != nil {
		return err
	}
	other, err := f.meta(int64(m.pageSize), size)
	if err != nil {
		return err
	}
	if other.pageSize != m.pageSize {
		return corruptFile("its meta pages disagree on the page size")
	}
	if other.txid > m.txid {
		m = other
	}
	if m.pages > uint64(size)/uint64(m.pageSize) {
		return corruptFile("it is truncated: %d bytes for %d pages of %d", size, m.pages, m.pageSize)
	}
	f.boltMeta, f.used = m, make([]bool, m.pages)
	if err := f.freePages(); err != nil {
		return err
	}
	buckets := 0
	if err := f.tree(m.root, nil, nil, 0, func(e element) error {
		name := string(e.key)
		if e.flags != boltBucket || name != "conf" && name != "logs" {
			return corruptFile("unknown bucket %q", name)
		}
		buckets++
		return f.bucket(e.val, name)
	}); err != nil {
		return err
	}
	if buckets != 2 {
		return corruptFile("a bucket is missing")
	}
	return nil
}

func corruptFile(format string, args ...any) error {
	return &CorruptError{Reason: "file: " + fmt.Sprintf(format, args...)}
}

// boltKeys lists the keys that this release writes to the votes file. Any other
// key was written by a newer release.
var boltKeys = [][]byte{keyIdentity, keyTerm, keyVote, keyEnsemble, keyLog}

func isBoltKey(key []byte) bool {
	return slices.ContainsFunc(boltKeys, func(k []byte) bool { return bytes.Equal(k, key) })
}

// These constants describe bbolt's file format. Integers in the file use the
// machine's byte order.
const (
	boltMagic   = 0xED0CDAED
	boltVersion = 2

	boltMetaSize   = 64 // size of the metadata that follows a meta page's header
	boltPageHeader = 16 // size of a page's header: ID, flags, count, number of overflow pages
	boltElement    = 16

	// boltRef is the size of a bucket's header, which consists of the ID of the
	// root page and a sequence number. If the ID is 0, the bucket's only page
	// follows the header inline.
	boltRef = 16

	boltBranch, boltLeaf, boltFreelist = 1, 2, 16 // flags of a page
	boltBucket                         = 1        // flag of an element
	boltNoFreelist                     = math.MaxUint64

	boltDepth = 64 // the limit on a tree's depth, far more than 2^64 entries need
)

var native = binary.NativeEndian

type boltMeta struct {
	pageSize uint32
	root     uint64
	freelist uint64
	pages    uint64 // the number of pages that have ever been used
	txid     uint64
}

type boltFile struct {
	boltMeta
	r    io.ReaderAt
	each func(bucket string, key, val []byte) error
	used []bool // by page ID, whether a reference to the page has been seen
}

func (f *boltFile) meta(at, size int64) (m boltMeta, err error) {
	var page [boltPageHeader + boltMetaSize]byte
	if at+int64(len(page)) > size {
		return m, corruptFile("it is truncated: %d bytes", size)
	}
	if _, err := f.r.ReadAt(page[:], at); err != nil {
		return m, err
	}
	b := page[boltPageHeader:]
	sum := fnv.New64a()
	sum.Write(b[:boltMetaSize-8])
	if native.Uint32(b) != boltMagic || native.Uint32(b[4:]) != boltVersion || sum.Sum64() != native.Uint64(b[56:]) {
		return m, corruptFile("the meta page at byte %d is damaged", at)
	}
	m = boltMeta{
		native.Uint32(b[8:]),
		native.Uint64(b[16:]),
		native.Uint64(b[32:]),
		native.Uint64(b[40:]),
		native.Uint64(b[48:]),
	}
	if m.pageSize < 1024 || m.pageSize > 1<<24 || m.pageSize&(m.pageSize-1) != 0 {
		return m, corruptFile("pages of %d bytes", m.pageSize)
	}
	return m, nil
}

// page reads the page with the given ID, including its overflow pages, and
// marks them as used. It fails if one of them has been referenced before.
func (f *boltFile) page(id uint64) (b []byte, err error) {
	if id >= f.pages {
		return nil, corruptFile("page %d of %d", id, f.pages)
	}
	at := int64(id) * int64(f.pageSize)
	var head [boltPageHeader]byte
	if _, err := f.r.ReadAt(head[:], at); err != nil {
		return nil, err
	}
	more := uint64(native.Uint32(head[12:]))
	if native.Uint64(head[:]) != id {
		return nil, corruptFile("page %d has the id %d", id, native.Uint64(head[:]))
	}
	if err := f.use(id, more+1); err != nil {
		return nil, err
	}
	b = make([]byte, int64(f.pageSize)*int64(more+1))
	_, err = f.r.ReadAt(b, at)
	return b, err
}

// use marks n pages, starting at id, as referenced. It fails if one of them is
// out of range or has been referenced before.
func (f *boltFile) use(id, n uint64) error {
	if id < 2 || id >= f.pages || n > f.pages-id {
		return corruptFile("page %d and %d more, of %d", id, n-1, f.pages)
	}
	for i := id; i < id+n; i++ {
		if f.used[i] {
			return corruptFile("page %d is used twice", i)
		}
		f.used[i] = true
	}
	return nil
}

// freePages checks the list of free pages. bbolt will reuse those pages, so
// none of them may hold live data.
func (f *boltFile) freePages() error {
	if f.freelist == boltNoFreelist {
		return nil
	}
	b, err := f.page(f.freelist)
	if err != nil {
		return err
	}
	n, ids := uint64(native.Uint16(b[10:])), b[boltPageHeader:]
	if n == math.MaxUint16 { // a large count is stored in the first slot
		n, ids = native.Uint64(ids), ids[8:]
	}
	if native.Uint16(b[8:]) != boltFreelist || n > uint64(len(ids))/8 {
		return corruptFile("page %d is not a list of free pages", f.freelist)
	}
	for i := range n {
		if err := f.use(native.Uint64(ids[8*i:]), 1); err != nil {
			return err
		}
	}
	return nil
}

// bucket checks the bucket with the given name. val either refers to the root
// page of the bucket's tree, or contains the bucket's only page inline.
func (f *boltFile) bucket(val []byte, name string) error {
	ours := func(e element) error {
		known := len(e.key) == 8 // the key of a log entry is its index
		if name == "conf" {
			known = isBoltKey(e.key)
		}
		if e.flags == 0 && !known && name == "conf" {
			if _, err := verifyValue(e.key, e.val); err == nil {
				return &NewerError{fmt.Sprintf("the value of %q", e.key)}
			}
		}
		if e.flags != 0 || !known {
			return corruptFile("%s has a key %q", name, e.key)
		}
		return f.each(name, e.key, e.val)
	}
	if len(val) < boltRef {
		return corruptFile("%s has no root", name)
	}
	if root := native.Uint64(val); root != 0 {
		return f.tree(root, nil, nil, 0, ours)
	}
	b := val[boltRef:]
	if len(b) < boltPageHeader || native.Uint16(b[8:]) != boltLeaf {
		return corruptFile("%s has no page", name)
	}
	return elements(b, nil, nil, ours)
}

// tree checks the subtree whose root is the page with the given ID, and calls
// the visit callback for each element of its leaves. Every key in the subtree
// must satisfy from <= key < below. If the below argument is nil, the keys have
// no upper bound.
func (f *boltFile) tree(id uint64, from, below []byte, depth int, visit func(element) error) error {
	if depth > boltDepth {
		return corruptFile("page %d is too deep", id)
	}
	b, err := f.page(id)
	if err != nil {
		return err
	}
	switch native.Uint16(b[8:]) {
	case boltLeaf:
		return elements(b, from, below, visit)
	case boltBranch:
	default:
		return corruptFile("page %d is neither branch nor leaf", id)
	}
	var children []element
	if err := elements(b, from, below, func(e element) error {
		children = append(children, e)
		return nil
	}); err != nil {
		return err
	}
	if len(children) == 0 {
		return corruptFile("page %d is an empty branch", id)
	}
	for i, c := range children {
		end := below
		if i+1 < len(children) {
			end = children[i+1].key
		}
		if err := f.tree(c.child, c.key, end, depth+1, visit); err != nil {
			return err
		}
	}
	return nil
}

// element is one entry of a bbolt page. In a leaf page, it consists of a key,
// flags and a value. In a branch page, it consists of a key and the ID of a
// child page, which holds the keys from this key up to the next element's key.
type element struct {
	flags    uint32
	child    uint64
	key, val []byte
}

// elements checks the page b, and calls the visit callback for each of its
// elements. The keys must be ascending, and must satisfy from <= key < below,
// as in boltFile.tree. The layout must be the one that bbolt writes: the page's
// header, a table of the elements, and then the keys and values without any
// gaps.
func elements(b, from, below []byte, visit func(element) error) error {
	id, branch, n := native.Uint64(b), native.Uint16(b[8:]) == boltBranch, int(native.Uint16(b[10:]))
	next := uint64(boltPageHeader + n*boltElement)
	if next > uint64(len(b)) {
		return corruptFile("page %d has %d elements", id, n)
	}
	for i := range n {
		at := boltPageHeader + i*boltElement
		h := b[at:]
		var e element
		var pos, keySize, valSize uint32
		if branch {
			pos, keySize, e.child = native.Uint32(h), native.Uint32(h[4:]), native.Uint64(h[8:])
		} else {
			e.flags, pos = native.Uint32(h), native.Uint32(h[4:])
			keySize, valSize = native.Uint32(h[8:]), native.Uint32(h[12:])
		}
		val := next + uint64(keySize)
		end := val + uint64(valSize)
		if uint64(at)+uint64(pos) != next || keySize == 0 || end > uint64(len(b)) {
			return corruptFile("element %d of page %d is out of bounds", i, id)
		}
		e.key, e.val = b[next:val:val], b[val:end:end]
		order := bytes.Compare(e.key, from)
		if order < 0 || order == 0 && i > 0 || below != nil && bytes.Compare(e.key, below) >= 0 {
			return corruptFile("element %d of page %d is out of order", i, id)
		}
		from, next = e.key, end
		if err := visit(e); err != nil {
			return err
		}
	}
	return nil
}
