// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"

	"github.com/zk/zk/internal/util/codec"
	"github.com/zk/zk/internal/util/zkpath"
)

// A Runner starts a job, possibly on another goroutine, and returns a function
// that waits for the job's result. It lets the caller decode a snapshot in
// parallel although this package starts no goroutines. The jobs share no data,
// so the resulting state does not depend on when or where they run.
type Runner func(job func() error) (wait func() error)

// inline is a Runner that runs the job immediately, on the calling goroutine.
func inline(job func() error) func() error {
	err := job()
	return func() error { return err }
}

// maxDecoding limits, approximately, how many bytes of a snapshot may have been
// handed to decoding jobs without having been inserted into the tree yet.
const maxDecoding = 32 * blockTarget

// nodeBlock is a snapshot block of znodes that has been read, but not yet
// inserted into the tree. No znode spans two blocks, so each block can be
// decoded independently.
type nodeBlock struct {
	payload bytes.Buffer
	nodes   []looseNode
	wait    func() error // waits until decode has finished
}

// looseNode is a znode that has been decoded, but not yet inserted into a tree.
// Its ACL is held separately until then, because a tree shares one AccessList
// among all znodes with equal ACLs.
type looseNode struct {
	*Znode
	acl []ACL
}

func (k *nodeBlock) decode() error {
	k.nodes = k.nodes[:0]
	for r := codec.NewReader(k.payload.Bytes()); r.Len() > 0; {
		k.nodes = append(k.nodes, readNode(&r))
		if r.Err() != nil {
			return damaged("%w", r.Err())
		}
	}
	return nil
}

// readNodes builds the tree from the snapshot's blocks of znodes. The given
// Runner decodes the blocks, possibly in parallel, and readNodes inserts their
// znodes into the tree in the original order. When readNodes returns, the
// reader b is positioned at the first block after the znodes.
func (s *State) readNodes(b *blockReader, run Runner, fits func(Cost) error) error {
	if err := b.more('t'); err != nil {
		return err
	}
	var decoding []*nodeBlock
	defer func() {
		for _, k := range decoding {
			k.wait()
		}
	}()
	for spare, ahead := new(nodeBlock), 0; b.kind == 't' || len(decoding) > 0; {
		var err error
		if b.kind == 't' && ahead < maxDecoding {
			ahead += b.buf.Len()
			spare.payload, b.buf = b.buf, spare.payload
			spare.wait = run(spare.decode)
			decoding, spare = append(decoding, spare), new(nodeBlock)
			err = b.next()
		} else {
			spare, decoding = decoding[0], decoding[1:]
			ahead -= spare.payload.Len()
			if err = s.linkBlock(spare); err == nil {
				err = fits(s.Cost())
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// linkBlock waits until a block has been decoded, and then inserts its znodes
// into the tree.
func (s *State) linkBlock(k *nodeBlock) error {
	if err := k.wait(); err != nil {
		return err
	}
	for _, n := range k.nodes {
		if acl := s.shareACL(n.acl); n.more != nil {
			n.more.acl = acl
		} else if acl != nil {
			n.more = &acl.alone
		}
		if why := s.canLink(n.Znode); why != "" {
			return damaged("znode %q: %s", n.Path(), why)
		}
		s.link(n.Znode, s.nodes.get(zkpath.Parent(n.Path())))
	}
	return nil
}
