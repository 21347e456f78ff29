// SPDX-License-Identifier: Apache-2.0

package publish

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// Znode describes the znode that a Publisher keeps in the tree.
type Znode struct {
	Src     zk.SessionSource
	Op      string
	Path    string
	Mode    zk.CreateMode
	Data    []byte        // the initial data
	TTL     time.Duration // the znode's TTL, or 0; a znode with a TTL is shared with other processes
	Replace bool          // whether to replace a znode that already exists at the start

	// TimeFrom is the session whose Now method supplied a timestamp in the
	// initial data, or nil if there is no such timestamp.
	TimeFrom *zk.Session
}

// publication keeps a znode in the tree until it is stopped, and recreates the
// znode after a session expires or someone deletes it. It implements Presence,
// TTLPresence and Registration.
//
// A single goroutine, run, makes all the writes in order. This ensures that a
// recreated znode always has the latest data, and that nothing is written after
// that goroutine has ended.
type publication struct {
	Znode

	stop  context.Context // canceled when the znode is to be removed
	halt  context.CancelFunc
	done  chan struct{} // closed when run has returned
	setMu wait.Mutex    // serializes set
	wake  call.Notifier // signals that there is something to write

	// Only the run goroutine uses the fields in this group.
	created      bool      // this publication created the znode, rather than adopting it
	maybeStored  []string  // the data of each write of unknown outcome since a persistent znode may have been created
	written      zk.Zxid   // the zxid of our last write that is known to have been applied
	began        time.Time // when that write was sent
	blockedSince time.Time // since when another session's znode has occupied path, or zero
	warned       bool      // a warning about the other session's znode has been logged

	mu            sync.Mutex         // guards the fields below
	data          []byte             // the data that the znode has, or will be created with
	pending       *setRequest        // nil if no set is pending
	own           *contend.Contender // the znode that we last created or adopted; nil before the first
	published     bool               // whether our znode currently exists
	everPublished bool               // whether it has ever existed, in which case first is closed
	first         chan struct{}
	states        chan bool // holds the newest value of published, for Presence.Published
	ended         bool
	err           error // why the znode is not published, or why the publication has ended
	removeErr     error // the error from deleting the znode at the end
}

// setRequest asks the run goroutine to write new data. The caller of set waits
// until done is closed, and then reads the result from err.
type setRequest struct {
	data []byte
	done chan struct{}
	err  error
}

// run is the publication's goroutine. It keeps the znode published until the
// publication is stopped or cannot continue, and then cleans up with retire.
func (p *publication) run() {
	defer close(p.done)
	err := call.EachSession(p.stop, p.Src, p.Op, p.Path, p.runSession)
	if p.stop.Err() != nil {
		err = fault.OpError(p.Op, p.Path, zk.ErrClosed)
	}
	left := p.retire()
	p.halt()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended, p.published, p.err, p.removeErr = true, false, err, left
	if !p.everPublished {
		close(p.first)
	}
	close(p.states)
	if a := p.pending; a != nil {
		p.pending, a.err = nil, err
		close(a.done)
	}
}

// retire deletes the znode when the publication ends. A znode with a TTL is
// normally left to expire instead. It is deleted only if this publication
// created it, and Start never reported success.
func (p *publication) retire() error {
	if p.TTL == 0 && p.maybeCreated() {
		return call.WriteDetached(p.Src, p.Op, p.Path, p.removeIfCreated)
	}
	if p.own == nil || p.TTL > 0 && (p.everPublished || !p.created) {
		return nil
	}
	if p.Mode&zk.Ephemeral != 0 {
		return p.own.RemoveDetached()
	}
	return call.WriteDetached(p.Src, p.Op, p.Path, func(ctx context.Context, s *zk.Session) error {
		return (&contend.Contender{Session: s, Path: p.own.Path, Token: p.own.Token}).Remove(ctx)
	})
}

// maybeCreated reports whether a write that creates a persistent znode has had
// an unknown outcome, and no write has succeeded since.
func (p *publication) maybeCreated() bool { return len(p.maybeStored) > 0 }

// removeIfCreated deletes the znode if a write of unknown outcome has created it.
// Such a write has returned no token, so only the data identifies the znode.
func (p *publication) removeIfCreated(ctx context.Context, s *zk.Session) error {
	z, err := cas.Peek(ctx, s, p.Path, zk.Linearizable)
	if err != nil || z.Stat.Czxid == 0 || z.Stat.EphemeralOwner != 0 {
		return err
	}
	found := &contend.Contender{Session: s, Path: p.Path, Token: zk.Token(z.Stat.Czxid)}
	if !slices.Contains(p.maybeStored, z.Data) && (p.own == nil || p.own.Token != found.Token) {
		return nil
	}
	return found.Remove(ctx)
}

// ErrOldTime ends a publication if the session in TimeFrom has ended before the
// znode was first written. The timestamp in the data may then be far too early,
// for example after the machine has slept, so the caller must start again with
// a new timestamp.
var ErrOldTime = errors.New("the data contains the time of a session that has ended")

// runSession keeps the znode published on the session s. It returns the
// session's error when the session ends, or the error that prevented the znode
// from being published for the first time.
func (p *publication) runSession(s *zk.Session) error {
	if old := p.TimeFrom; old != nil && old.ID() != s.ID() && old.Err() != nil && p.own == nil && !p.maybeCreated() {
		return ErrOldTime
	}
	for attempt := 0; ; {
		refused, err := p.refresh(s, attempt)
		if err != nil {
			return err
		}
		attempt++
		if !refused {
			attempt = 0
		}
	}
}

// refresh calls reconcile once, and then waits until there is a reason to call
// it again: the znode has changed, the set method has supplied new data, or a
// timer has fired.
//
// The first result is true if reconcile has failed and should be retried. In
// that case the timer is a backoff, which grows with the attempt argument.
func (p *publication) refresh(s *zk.Session, attempt int) (refused bool, err error) {
	watching, cancel := context.WithCancel(p.stop)
	defer cancel()
	again, w, err := p.reconcile(watching, s)
	switch {
	case p.stop.Err() != nil:
		return false, wait.Cause(p.stop)
	case fault.SessionOver(err):
		if p.Mode&zk.Ephemeral != 0 {
			p.setUnpublished(err)
		} else { // the znode outlives the session
			p.setPublished(false)
		}
		return false, err
	case err != nil:
		if !p.recordFailure(s, err) {
			return false, err
		}
		refused, w.After = true, call.RetryBackoff.Bound(attempt)/2+call.Jitter(call.RetryBackoff.Bound(attempt))
	case again:
		return false, nil
	}
	var due <-chan time.Time
	if w.After > 0 {
		t := time.NewTimer(w.After)
		defer t.Stop()
		due = t.C
	}
	select {
	case <-w.Changed[0]:
	case <-p.wake.Notified():
	case <-due:
	case <-p.stop.Done():
		return false, wait.Cause(p.stop)
	}
	return refused, nil
}

// reconcile reads the znode, sets a watch on it, and creates or writes it if
// necessary. again is true if reconcile has attempted a write, in which case
// the caller must call it again to see the result. Otherwise w tells the caller
// what to wait for.
func (p *publication) reconcile(watching context.Context, s *zk.Session) (again bool, w contend.Wakeup, err error) {
	numbered := p.Mode&zk.Sequential != 0
	if numbered && p.own == nil {
		return true, w, p.create(s)
	}
	path := p.Path
	if numbered {
		path = p.own.Path
	}
	st, there, changed, err := s.ExistsW(watching, path)
	if err != nil {
		return false, w, err
	}
	w.Changed[0] = changed
	ours := p.own != nil && there && zk.Token(st.Czxid) == p.own.Token &&
		(p.Mode&zk.Ephemeral == 0 || st.EphemeralOwner == s.ID())
	left := p.maybeCreated() || p.Mode&zk.Ephemeral == 0 && p.own == nil && !p.Replace
	switch {
	case there && p.own == nil && p.hasOtherTTL(watching, s):
		err := p.recreate(s, st)
		if err == nil || fault.SessionOver(err) || zk.MaybeApplied(err) {
			return true, w, err
		}
		s.Logger().Warn("znode keeps its old TTL, because it cannot be recreated", "path", path, "err", err)
		return p.maintain(s, path, st, w)
	case ours, there && st.EphemeralOwner == 0 && (p.TTL > 0 || left):
		// Maintain the znode if this publication already owns it, or can adopt
		// it. Two kinds of znode can be adopted. One is a znode with a TTL,
		// which is shared by all processes that keep it alive. The other is a
		// persistent znode that this process left behind, either before a
		// restart or on its previous session.
		return p.maintain(s, path, st, w)
	case !there:
		p.setPublished(false)
		return true, w, p.create(s)
	// Replace the existing znode in two cases. In the first, p.Replace is set
	// and this publication has not had a znode yet. In the second, the existing
	// znode is no newer than the last znode that this publication had, which
	// happens after a backup is restored.
	case p.own == nil && p.Replace, p.own != nil && zk.Token(st.Czxid) <= p.own.Token:
		p.setPublished(false)
		return true, w, p.create(s, cas.DeleteOps(path, zk.Token(st.Czxid), zk.AnyVersion)...)
	}
	if st.EphemeralOwner == 0 {
		return false, w, &zk.Error{Op: p.Op, Path: path, Code: zk.ErrNodeExists, Err: errStays}
	}
	p.setUnpublished(nil) // another session owns the znode, and may delete it at any time
	if p.blockedSince.IsZero() {
		p.blockedSince = time.Now()
	}
	// The other znode may belong to a process that has crashed, so delay the
	// warning until such a process's session would have expired.
	w.After = 2*s.Timeout() - time.Since(p.blockedSince)
	if w.After <= 0 && !p.warned {
		p.warned = true
		s.Logger().Warn("waiting to publish: another client's znode is at the path",
			"path", path, "session", st.EphemeralOwner)
	}
	return false, w, nil
}

// hasOtherTTL reports whether the existing znode must be recreated to get the
// publication's TTL. A client cannot read a TTL, and so gets false. A znode
// without a TTL or with children is left alone, because it may be Curator's.
//
// Only a publication that is starting asks. Otherwise two processes with
// different TTLs would replace each other's znode forever.
func (p *publication) hasOtherTTL(ctx context.Context, s *zk.Session) bool {
	if p.TTL == 0 {
		return false
	}
	found, _, err := s.Listener().MultiRead(ctx, zk.ReadRequest{Path: s.FullPath(p.Path)})
	if err != nil {
		return false
	}
	z := found[0]
	return z.TTL != 0 && z.TTL != p.TTL.Truncate(time.Millisecond) && z.Stat.NumChildren == 0
}

// recreate replaces the znode whose Stat is st with one that has the same ACL
// and the publication's TTL.
func (p *publication) recreate(s *zk.Session, st zk.Stat) error {
	sameACL := zk.ACL{Scheme: layout.ACLOfDeleted, ID: zkpath.Base(p.Path)}
	data, req := p.latest()
	err := p.write(req, &contend.Contender{Session: s}, data,
		zk.OpCreate(p.Path, data, p.Mode).WithTTL(p.TTL).WithACL(sameACL),
		cas.DeleteOps(p.Path, zk.Token(st.Czxid), zk.AnyVersion)...)
	p.created = false // the znode was there before, so a Start that fails must leave it
	return err
}

var errStays = errors.New("it is not ephemeral: delete it, or set Replace")

// maintain handles a znode that exists and that we own or are adopting. It
// writes the znode's data if one of the following holds, and otherwise marks
// the znode as published:
//
//   - The set method was called, and is waiting for its data to be written.
//   - The znode's data might differ from the publication's data. That happens
//     when the publication adopts the znode, or when a restored backup has
//     brought back older data.
//   - The znode's TTL must be renewed, which takes a write.
func (p *publication) maintain(
	s *zk.Session, path string, st zk.Stat, w contend.Wakeup,
) (again bool, _ contend.Wakeup, err error) {
	own := &contend.Contender{Session: s, Path: path, Token: zk.Token(st.Czxid)}
	stale := false
	if p.own == nil || p.own.Token != own.Token {
		stale, p.created = true, false
	} else if p.own.Session != s {
		stale = st.Mzxid != p.written
	}
	if p.TTL > 0 {
		// Estimate how long ago the znode was last written. That write is no
		// older than our own last write, so the local time since our write is
		// an upper bound. Comparing s.Now with the znode's Mtime is not enough,
		// because s.Now keeps advancing during a Raft election. The new
		// leader's timestamps may then be behind s.Now, which would make a
		// fresh write look old immediately.
		age := min(s.Now().Sub(st.Mtime), time.Since(p.began))
		w.After = p.TTL/3 - max(age, 0)
		if st.Mzxid != p.written { // another process wrote last, so let it renew first
			w.After += call.Jitter(p.TTL / 6)
		}
		stale = stale || w.After <= 0
	}
	if data, req := p.latest(); stale || req != nil {
		return true, w, p.write(req, own, data, zk.OpSet(path, data, zk.AnyVersion), own.Guard())
	}
	p.blockedSince, p.warned = time.Time{}, false
	p.mu.Lock()
	p.own = own
	p.mu.Unlock()
	p.setPublished(true)
	return false, w, nil
}

// create creates the znode with the latest data. The operations in before are
// applied first, in the same transaction.
func (p *publication) create(s *zk.Session, before ...zk.Op) error {
	data, req := p.latest()
	op := zk.OpCreate(p.Path, data, p.Mode|zk.Parents)
	if p.TTL > 0 {
		op = op.WithTTL(p.TTL)
	}
	return p.write(req, &contend.Contender{Session: s}, data, op, before...)
}

// latest returns the data that the znode should have. If that data comes from a
// pending call to set, it also returns that call's request.
func (p *publication) latest() ([]byte, *setRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pending != nil {
		return p.pending.data, p.pending
	}
	return p.data, nil
}

// write submits a transaction that consists of the operations in before,
// followed by op, which writes data. If req is not nil, write reports the
// result to that request.
//
// The write cannot be canceled, so that the publication always learns whether
// its znode exists (P3). A conflict with another writer is not an error,
// because the caller runs reconcile again.
func (p *publication) write(req *setRequest, own *contend.Contender, data []byte, op zk.Op, before ...zk.Op) error {
	// If too many writes are pending, the write should wait rather than fail.
	// The session lets a write wait only if its context is cancelable, so use
	// such a context, although it is never canceled during the write.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	began := time.Now()
	results, err := own.Session.Txn(ctx, append(before, op)...)
	switch {
	case cas.IsConflict(err) || fault.NoNode(err):
		return nil
	case fault.SessionOver(err) || zk.MaybeApplied(err):
		if (own.Token == 0 || p.maybeCreated()) && p.Mode&zk.Ephemeral == 0 && zk.MaybeApplied(err) {
			if p.Mode&zk.Sequential != 0 {
				return err // a retry could not find this sequential znode, which would then stay forever
			}
			p.maybeStored = append(p.maybeStored, string(data))
		}
		return call.Repeatable(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		r := results[len(results)-1]
		p.created, p.maybeStored = p.created || own.Token == 0, nil
		own.Path, own.Token = r.Path, zk.Token(r.Stat.Czxid)
		p.own, p.written, p.began = own, r.Stat.Mzxid, began
	}
	if req == nil {
		return err
	}
	if p.pending == req {
		p.pending = nil
	}
	req.err = err
	if err == nil {
		p.data = req.data
	}
	close(req.done)
	return nil // only the caller of set gets the error, because the previous data can still be published
}

// setPublished records whether the znode exists. If that has changed, it wakes
// a waiting Start, and sends the new state on the channel that
// Presence.Published returns.
func (p *publication) setPublished(there bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if there {
		p.err = nil
	}
	if there == p.published {
		return
	}
	p.published = there
	if !p.everPublished {
		p.everPublished = true
		close(p.first)
	}
	select {
	case <-p.states: // drop the previous state if nobody has received it
	default:
	}
	p.states <- there
}

// setUnpublished records that our znode does not exist, and the error that Err
// returns for that.
func (p *publication) setUnpublished(why error) {
	p.mu.Lock()
	p.err = why
	p.mu.Unlock()
	p.setPublished(false)
}

// recordFailure records the error that keeps the znode from being published,
// and reports whether to retry. It returns false if the znode has never been
// published, so that Start returns the error.
func (p *publication) recordFailure(s *zk.Session, err error) bool {
	p.setPublished(false)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.everPublished && (p.err == nil || fault.SessionOver(p.err)) {
		s.Logger().Warn("znode is no longer published", "path", p.Path, "err", err)
	}
	p.err = err
	return p.everPublished
}

// set asks the run goroutine to write data to the znode, and waits for the
// result. If the znode does not exist at the moment, that includes waiting for
// it to be recreated.
func (p *publication) set(ctx context.Context, data []byte) error {
	if err := p.setMu.Lock(ctx); err != nil {
		return err
	}
	defer p.setMu.Unlock()
	a := &setRequest{data: bytes.Clone(data), done: make(chan struct{})}
	p.mu.Lock()
	if p.ended {
		defer p.mu.Unlock()
		return p.err
	}
	p.pending = a // replaces any earlier request, whose caller has stopped waiting
	p.mu.Unlock()
	p.wake.Notify()
	select {
	case <-a.done:
		return a.err
	case <-ctx.Done():
		return fault.UnknownOutcome(ctx, p.Op, p.Path)
	}
}

// Publisher starts and stops publications, and ensures that at most one runs at
// a time. The zero value is ready for use.
type Publisher struct {
	mu   sync.Mutex // guards the field below
	last *publication
}

// Start publishes the znode that describe returns, unless a publication is
// already running. It then waits until the znode exists. If ctx is done
// first, Start stops the publication, but only if this call has started it.
func (k *Publisher) Start(ctx context.Context, describe func() Znode) error {
	for {
		k.mu.Lock()
		p, mine := k.last, false
		if p == nil || p.finished() {
			p, mine = &publication{Znode: describe()}, true
			p.stop, p.halt = context.WithCancel(context.Background())
			p.done, p.first, p.states = make(chan struct{}), make(chan struct{}), make(chan bool, 1)
			p.data, p.Data = bytes.Clone(p.Data), nil // keep no reference to the caller's slice
			k.last = p
			go p.run()
		}
		k.mu.Unlock()
		// The previous publication is still stopping. Wait until it has deleted
		// its znode before starting a new one.
		if !mine && p.stop.Err() != nil {
			select {
			case <-p.done:
				continue
			case <-ctx.Done():
				return wait.Cause(ctx)
			}
		}
		select {
		case <-p.first:
			if p.wasPublished() {
				return nil
			}
			<-p.done
			if mine {
				return p.lastError()
			}
			// Another call started this publication, and may have stopped it
			// because its own context was done. Start a new publication.
		case <-ctx.Done():
			if mine {
				p.halt()
			}
			return wait.Cause(ctx)
		}
	}
}

// Finish stops the current publication, and waits until it has ended and
// cleaned up its znode. If ctx is done first, the cleanup continues in the
// background.
func (k *Publisher) Finish(ctx context.Context, op string) error {
	p := k.current()
	if p == nil {
		return nil
	}
	p.halt()
	select {
	case <-p.done:
		return p.removeErr
	case <-ctx.Done():
		return fault.UnknownOutcome(ctx, op, p.Path)
	}
}

// LastSession returns the session on which the znode was last published, or nil
// if it has not been published yet.
func (k *Publisher) LastSession() *zk.Session {
	p := k.current()
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.own == nil {
		return nil
	}
	return p.own.Session
}

// current returns the most recently started publication, or nil if none has
// been started.
func (k *Publisher) current() *publication {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.last
}

// Published implements recipes.Presence.Published.
func (k *Publisher) Published() <-chan bool {
	if p := k.current(); p != nil {
		return p.states
	}
	return nil
}

// Set changes the data of the running publication.
func (k *Publisher) Set(ctx context.Context, op, path string, data []byte) error {
	if err := fault.CheckContext(ctx, op, path); err != nil {
		return err
	}
	p := k.current()
	if p == nil {
		return fault.BadArgument(op, path, "it was not started")
	}
	return p.set(ctx, data)
}

// LastError returns the error that the current publication has recorded. It
// returns nil while the znode exists, and before the first call to Start.
func (k *Publisher) LastError() error {
	if p := k.current(); p != nil {
		return p.lastError()
	}
	return nil
}

// ActualPath returns the path at which the znode was last published, or "" if
// it has not been published yet.
func (k *Publisher) ActualPath() string {
	p := k.current()
	if p == nil {
		return ""
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.own == nil {
		return ""
	}
	return p.own.Path
}

// finished reports whether run has returned.
func (p *publication) finished() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

func (p *publication) wasPublished() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.everPublished
}

func (p *publication) lastError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}
