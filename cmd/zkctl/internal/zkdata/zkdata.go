// SPDX-License-Identifier: Apache-2.0

package zkdata

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/adler32"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/quota"
	"github.com/zk/zk/cmd/zkctl/internal/transfer"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/internal/zkproto"
)

// This package loads ZooKeeper's files in the same way as a starting server: it
// reads the newest snapshot, and then replays the log from the snapshot's zxid
// on. Clients keep writing while a server takes a snapshot, so the snapshot may
// already reflect some of the later log entries. The replay has to tolerate
// that.

// Tree is the data of a ZooKeeper server, as [Load] has read it from the
// server's files.
type Tree struct {
	nodes map[string]*storedNode    // by path; the root's key is ""
	owned map[int64]map[string]bool // by session, the paths of its ephemeral znodes
	zxid  int64                     // the zxid of the last entry that was applied
	time  int64                     // the time of that entry, if it was read from the log

	timeouts map[int64]int32 // by session, its timeout in milliseconds
	epoch    int64           // the server's current epoch; 0 if it ran standalone
	logged   int64           // the highest zxid that was seen in the log
}

func newStoredTree() *Tree {
	return &Tree{nodes: map[string]*storedNode{}, owned: map[int64]map[string]bool{}, timeouts: map[int64]int32{}}
}

type storedNode struct {
	data    []byte
	acl     []zk.ACL
	owner   int64
	creates int32 // how many children were ever created
	past    backup.Past
}

func (n *storedNode) birth() Birth { return Birth{int64(n.past.Czxid), n.past.Ctime} }

// ZooKeeper marks containers and TTL znodes with special values in the field
// that otherwise holds the session ID of an ephemeral znode's owner.
const (
	ownerContainer = math.MinInt64
	ownerTTL       = -1 << 56 // the low 40 bits hold the TTL in ms; 3.5.3 used a different marker
	ownerTTLBits   = 1<<40 - 1
	ownerMarkBits  = 0xffff << 40 // zero for a TTL; a session ID has part of a timestamp here
)

// lifetime decodes the owner field. It reports whether the znode is a container
// or ephemeral, and returns its TTL if it has one.
func (n *storedNode) lifetime() (container, ephemeral bool, ttl time.Duration) {
	switch {
	case n.owner == 0:
	case n.owner == ownerContainer:
		container = true
	case n.owner < 0 && n.owner&ownerMarkBits == 0:
		ttl = time.Duration(n.owner&ownerTTLBits) * time.Millisecond
	default:
		ephemeral = true
	}
	return container, ephemeral, ttl
}

var errTruncated = errors.New("it ends early")

const (
	zkSnapshotMagic = "ZKSN"
	zkLogMagic      = "ZKLG"
	zkFileVersion   = 2
)

// readHeader reads and checks the header of a snapshot or log file. magic is
// the text with which that kind of file begins.
func readHeader(j *zkproto.Decoder, magic string) error {
	if string(j.Take(4)) != magic || j.Err() != nil {
		return fmt.Errorf("it does not begin with %s", magic)
	}
	if v := j.Int(); v != zkFileVersion && j.Err() == nil {
		return fmt.Errorf("it has version %d instead of %d", v, zkFileVersion)
	}
	j.Long()
	return j.Err()
}

// readSnapshot decodes a snapshot, and verifies its checksum. It ignores the
// additional data that newer servers write after the checksum.
func readSnapshot(b []byte) (*Tree, error) {
	j := zkproto.NewDecoder(b, errTruncated)
	if err := readHeader(j, zkSnapshotMagic); err != nil {
		return nil, err
	}
	t, lists := newStoredTree(), map[int64][]zk.ACL{-1: zk.OpenACL()}
	for n := j.Int(); n > 0 && j.Err() == nil; n-- { // sessions
		session := j.Long()
		t.timeouts[session] = j.Int()
	}
	for n := j.Int(); n > 0 && j.Err() == nil; n-- {
		key := j.Long()
		lists[key] = j.ACL()
	}
	for j.Err() == nil {
		path := j.NullableText()
		if path == "/" {
			break
		}
		n := &storedNode{data: j.Buffer()}
		acl, known := lists[j.Long()]
		n.acl = acl
		n.past.Czxid, n.past.Mzxid = zk.Zxid(j.Long()), zk.Zxid(j.Long())
		n.past.Ctime, n.past.Mtime = j.Long(), j.Long()
		n.past.Version, n.creates, n.past.Aversion = j.Int(), j.Int(), j.Int()
		n.owner = j.Long()
		n.past.Pzxid = zk.Zxid(j.Long())
		switch {
		case j.Err() != nil:
		case !known:
			return nil, fmt.Errorf("%q has an access control list that is not there", path)
		case path != "" && t.nodes[parentKey(path)] == nil:
			return nil, fmt.Errorf("%q has no parent", path)
		default:
			t.put(path, n)
		}
	}
	if j.Err() != nil {
		return nil, j.Err()
	}
	sum := adler32.Checksum(b[:len(b)-len(j.Rest())])
	if want := j.Long(); j.Err() != nil || want != int64(sum) {
		return nil, errors.New("checksum mismatch")
	}
	if t.nodes[""] == nil {
		return nil, errors.New("it has no root")
	}
	return t, nil
}

func (t *Tree) put(path string, n *storedNode) {
	t.nodes[path] = n
	if _, ephemeral, _ := n.lifetime(); ephemeral {
		if t.owned[n.owner] == nil {
			t.owned[n.owner] = map[string]bool{}
		}
		t.owned[n.owner][path] = true
	}
}

// parentKey is zkpath.Parent for the paths in ZooKeeper's files, where the root
// is "".
func parentKey(path string) string { return strings.TrimSuffix(zkpath.Parent(path), "/") }

// childChanged advances the pzxid of the parent of path to the current entry's
// zxid. It is called even if the snapshot already shows the change to the
// child, because the snapshot may have captured the parent before that change.
func (t *Tree) childChanged(path string) {
	if parent := t.nodes[parentKey(path)]; parent != nil {
		parent.past.Pzxid = max(parent.past.Pzxid, zk.Zxid(t.zxid))
	}
}

func (t *Tree) remove(path string) {
	t.childChanged(path)
	if n := t.nodes[path]; n != nil {
		delete(t.nodes, path)
		delete(t.owned[n.owner], path)
	}
}

// create replays the creation of a znode from the log. The argument creates is
// the parent's sequence counter after the creation. If the znode already
// exists, the snapshot captured it after this log entry was applied. The method
// then keeps the existing data, which may be newer.
func (t *Tree) create(path string, n *storedNode, creates int32) {
	parent := t.nodes[parentKey(path)]
	if parent == nil {
		return // the parent was deleted later, before the snapshot reached it
	}
	if creates == -1 { // servers before 3.4 did not log the counter
		creates = parent.creates + 1
	}
	parent.creates = max(parent.creates, creates)
	t.childChanged(path)
	if old := t.nodes[path]; old != nil {
		old.acl = n.acl
		return
	}
	t.put(path, n)
}

// The kinds of entries in the log.
const (
	txnError           = -1
	txnCreate          = 1
	txnDelete          = 2
	txnSet             = 5
	txnSetACL          = 7
	txnCheck           = 13
	txnMulti           = 14
	txnCreate2         = 15
	txnReconfig        = 16
	txnCreateContainer = 19
	txnDeleteContainer = 20
	txnCreateTTL       = 21
	txnCreateSession   = -10
	txnCloseSession    = -11
)

// apply replays one log entry of the given kind, whose body it reads from j.
func (t *Tree) apply(kind int32, session int64, j *zkproto.Decoder) error {
	zxid := zk.Zxid(t.zxid)
	switch kind {
	case txnCreate, txnCreate2, txnCreateContainer, txnCreateTTL:
		path := j.NullableText()
		n := &storedNode{data: j.Buffer(), acl: j.ACL()}
		n.past = backup.Past{Czxid: zxid, Mzxid: zxid, Pzxid: zxid, Ctime: t.time, Mtime: t.time}
		if kind == txnCreate || kind == txnCreate2 {
			if j.Bool() {
				n.owner = session
			}
		}
		creates := intOr(j, -1)
		switch kind {
		case txnCreateContainer:
			n.owner = ownerContainer
		case txnCreateTTL:
			n.owner = ownerTTL | j.Long()&ownerTTLBits
		}
		if j.Err() == nil {
			t.create(path, n, creates)
		}
	case txnDelete, txnDeleteContainer:
		t.remove(j.NullableText())
	case txnSet, txnReconfig:
		path, data := strings.TrimSuffix(j.NullableText(), "/"), j.Buffer()
		if n := t.nodes[path]; n != nil && j.Err() == nil {
			n.data, n.past.Version = data, intOr(j, n.past.Version+1)
			n.past.Mzxid, n.past.Mtime = zxid, t.time
		}
	case txnSetACL:
		path, acl := strings.TrimSuffix(j.NullableText(), "/"), j.ACL()
		if n := t.nodes[path]; n != nil && j.Err() == nil {
			n.acl, n.past.Aversion = acl, intOr(j, n.past.Aversion+1)
		}
	case txnCloseSession:
		for path := range t.owned[session] {
			t.remove(path)
		}
		for _, path := range closedPaths(j.Rest()) {
			t.childChanged(path)
		}
		delete(t.owned, session)
		delete(t.timeouts, session)
	case txnCreateSession:
		t.timeouts[session] = j.Int()
	case txnMulti:
		return t.applyMulti(session, j)
	case txnError, txnCheck:
	default:
		return fmt.Errorf("it has an entry of an unknown kind, %d", kind)
	}
	return j.Err()
}

// intOr reads an optional integer at the end of a log entry. If the entry has
// no such integer, intOr returns the default that the caller has passed.
func intOr(j *zkproto.Decoder, missing int32) int32 {
	if len(j.Rest()) < 4 {
		return missing
	}
	return j.Int()
}

// closedPaths returns the paths of the ephemeral znodes that are listed in the
// log entry for a closed session. ZooKeeper writes that list from version 3.6
// on, unless the feature is turned off. Without a list, closedPaths returns
// nil.
func closedPaths(entry []byte) (paths []string) {
	j := zkproto.NewDecoder(entry, errTruncated)
	for n := j.Int(); n > 0 && j.Err() == nil; n-- {
		paths = append(paths, j.NullableText())
	}
	if j.Err() != nil {
		return nil
	}
	return paths
}

// applyMulti replays a transaction with several operations. ZooKeeper also logs
// rejected transactions, which contain an operation of the kind txnError, and
// applyMulti skips those.
func (t *Tree) applyMulti(session int64, j *zkproto.Decoder) error {
	type step struct {
		kind int32
		data []byte
	}
	var steps []step
	for n := j.Int(); n > 0 && j.Err() == nil; n-- {
		s := step{j.Int(), j.Buffer()}
		if s.kind == txnError {
			return j.Err()
		}
		if s.kind == txnMulti {
			return errors.New("it has a transaction within another")
		}
		steps = append(steps, s)
	}
	for _, s := range steps {
		if j.Err() != nil {
			break
		}
		if err := t.apply(s.kind, session, zkproto.NewDecoder(s.data, errTruncated)); err != nil {
			return err
		}
	}
	return j.Err()
}

// readLog replays the entries of a log file that are newer than t.zxid.
// ZooKeeper preallocates the file, so the last entry is followed by zeros. If
// the last entry lacks its end marker, readLog ignores it, because the server
// stopped while writing that entry and never acknowledged it.
func (t *Tree) readLog(b []byte) error {
	j := zkproto.NewDecoder(b, errTruncated)
	if len(b) == 0 { // the server created the file, and never wrote to it
		return nil
	}
	if err := readHeader(j, zkLogMagic); err != nil {
		return err
	}
	for len(bytes.TrimLeft(j.Rest()[:min(8, len(j.Rest()))], "\x00")) > 0 {
		at := len(b) - len(j.Rest())
		sum, entry := j.Long(), j.Buffer()
		if end := j.Byte(); j.Err() != nil {
			return fmt.Errorf("it ends in the middle of the entry at byte %d: was it copied completely?", at)
		} else if end == 0 && len(bytes.TrimLeft(j.Rest(), "\x00")) == 0 {
			return nil
		} else if end != 'B' {
			return fmt.Errorf("the entry at byte %d is damaged: it has no end", at)
		}
		if sum != int64(adler32.Checksum(entry)) {
			return fmt.Errorf("the entry at byte %d is damaged: checksum mismatch", at)
		}
		e := zkproto.NewDecoder(entry, errTruncated)
		session, _, zxid := e.Long(), e.Int(), e.Long()
		millis, kind := e.Long(), e.Int()
		t.logged = max(t.logged, zxid)
		if e.Err() == nil && zxid <= t.zxid {
			continue
		}
		if epoch, last := zxid>>32, t.zxid>>32; e.Err() == nil &&
			(epoch == last && zxid != t.zxid+1 || epoch > last && int32(zxid) > 1) {
			return fmt.Errorf("the entries between 0x%x and 0x%x are missing", t.zxid, zxid)
		}
		err := e.Err()
		if err == nil {
			t.zxid, t.time = zxid, millis
			err = t.apply(kind, session, e)
		}
		if err != nil {
			return fmt.Errorf("the entry at byte %d, zxid 0x%x: %w", at, zxid, err)
		}
	}
	if len(bytes.TrimLeft(j.Rest(), "\x00")) > 0 {
		return fmt.Errorf("it is damaged: entries follow the zeros at byte %d", len(b)-len(j.Rest()))
	}
	return nil
}

// Records returns the znodes at root and below, without ephemerals and
// /zookeeper.
func (t *Tree) Records(root string) (list []*transfer.Record, err error) {
	for path, n := range t.nodes {
		container, ephemeral, ttl := n.lifetime()
		path = cmp.Or(path, "/")
		if ephemeral || !zkpath.Within(path, root) || zkpath.Within(path, "/zookeeper") {
			continue
		}
		list = append(list, &transfer.Record{
			Path: path, Data: n.data, ACL: tree.RecordACL(n.acl),
			Container: container, TTL: ttl, Creates: int64(n.creates), Past: &n.past,
		})
	}
	if len(list) == 0 {
		return nil, &zk.Error{
			Op: "migrate", Path: root, Code: zk.ErrNoNode, Err: errors.New("the files have nothing there"),
		}
	}
	slices.SortFunc(list, func(a, b *transfer.Record) int { return zkpath.Compare(a.Path, b.Path) })
	return list, nil
}

// Limits returns the quotas on root and on the znodes below it. The result maps
// the path that a quota limits to the text of its limits.
func (t *Tree) Limits(root string) map[string]string {
	limits := map[string]string{}
	for at, n := range t.nodes {
		if path, ok := strings.CutPrefix(at, quota.Root); ok && strings.HasSuffix(path, "/zookeeper_limits") {
			path = parentKey(path)
			if zkpath.Within(path, root) {
				limits[path] = quota.FormatLimits(quota.ParseLimits(string(n.data)))
			}
		}
	}
	return limits
}
