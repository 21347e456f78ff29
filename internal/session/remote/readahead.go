// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"

	"github.com/zk/zk/internal/bridge/readahead"
	"github.com/zk/zk/internal/session"
)

// batch implements readahead.Batch. It needs nothing from the member, which
// answers the reads of a connection in the order in which they arrive.
type batch struct {
	link     *Link
	fullPath func(string) string

	// Guarded by the Link's mutex.
	view   *sessionView // the View that was last opened with the batch's context, or nil
	calls  map[readKey]*call
	missed bool
}

// readKey has the fields of a Request that say what it reads. The size of a page
// is not among them, because a listing accepts a page of any size.
type readKey struct {
	kind        Kind
	asBytes     bool
	view        uint64
	path, after string
}

func keyOf(q *Request) readKey { return readKey{q.Kind, q.asBytes, q.View, q.Path, q.After} }

// aheadRequests has the request that each kind of read begins with.
var aheadRequests = [...]Request{
	readahead.KindGet:        {Kind: KindGet},
	readahead.KindExists:     {Kind: KindExists},
	readahead.KindNames:      {Kind: KindNames, N: session.FirstPage},
	readahead.KindSequential: {Kind: KindNumbered, N: session.FirstPage},
	readahead.KindPreceding:  {Kind: KindPreceding, N: firstPreceding},
	readahead.KindFront:      {Kind: KindFront},
	readahead.KindViewGet:    {Kind: KindViewGet},
}

func (s *Session) newBatch(fullPath func(string) string) readahead.Batch {
	return &batch{link: s.link, fullPath: fullPath}
}

// batchOf returns the batch that ctx has for s, or nil.
func (s *Session) batchOf(ctx context.Context) *batch {
	if b, ok := readahead.Of(ctx).(*batch); ok && b.link == s.link {
		return b
	}
	return nil
}

// Expect implements readahead.Batch. It sends nothing while there is no connection.
func (b *batch) Expect(reads ...readahead.Read) {
	l := b.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn == nil {
		return
	}
	if b.calls == nil {
		b.calls = make(map[readKey]*call, len(reads))
	}
	calls := make([]call, len(reads))
	for i, r := range reads {
		q := aheadRequests[r.Kind]
		q.Path, q.After = b.fullPath(r.Path), r.After
		if q.Kind == KindViewGet {
			if b.view == nil || b.view.pinned.conn != l.conn || b.view.hasListed(q.Path) {
				continue
			}
			q.View = b.view.pinned.id
		}
		if q.size() <= MaxRequest {
			calls[i] = call{Request: q, ahead: true, left: true}
			b.calls[keyOf(&q)] = &calls[i]
			l.startLocked(&calls[i])
		}
	}
}

// Missed implements readahead.Batch.
func (b *batch) Missed() bool {
	b.link.mu.Lock()
	defer b.link.mu.Unlock()
	return b.missed
}

// Forget implements readahead.Batch. b may be nil.
func (b *batch) Forget() {
	if b != nil {
		b.link.mu.Lock()
		defer b.link.mu.Unlock()
		clear(b.calls)
	}
}

// use makes v the View that the batch reads from. b may be nil.
func (b *batch) use(v *sessionView) {
	if b != nil {
		b.link.mu.Lock()
		defer b.link.mu.Unlock()
		b.view = v
	}
}

// await waits for the call that has read q ahead, and returns it. It returns nil
// if the caller must send q itself. b may be nil.
func (b *batch) await(ctx context.Context, q *Request) *call {
	if b == nil {
		return nil
	}
	l, key := b.link, keyOf(q)
	l.mu.Lock()
	c := b.calls[key]
	delete(b.calls, key)
	l.mu.Unlock()
	if c != nil && l.await(ctx, c) && c.reply != nil {
		return c
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	b.missed = true
	return nil
}
