// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"time"

	"github.com/zk/zk"
)

// Presence keeps a znode in the tree as long as this process lives and wants
// it. If the session expires, or another client deletes the znode, it is
// created again with the data of the last Set.
//
// Layout: the znode PATH itself, or PATH followed by a number. Curator's
// PersistentNode on the same path takes turns with it.
//
// Cost: one write to publish, to Set and to Stop, one local read, one local
// watch, and a goroutine from Start to Stop.
//
// It announces a process, but excludes no other. It stays published while its
// session is suspended, and after a crash until the session times out. To keep
// others out, use a Lock. If PATH belongs to another session, Start waits,
// because that znode will go. It also waits for another Presence of this process
// that was not stopped, so defer Close. With Replace it does not wait.
type Presence struct {
	_ noCopy

	Session zk.SessionSource // a *zk.Member survives expiry; with a *zk.Session the presence ends with that
	Path    string           // in Sequential modes, the prefix of the number
	Data    []byte           // of the first znode; nil is stored as null

	// Mode is Ephemeral, which NewPresence sets, or Ephemeral|Sequential. Without
	// Ephemeral the znode stays if this process ends without a Stop, and the next
	// process takes it over. Missing parents are always created, as containers. If
	// you do not use NewPresence, 0 means Ephemeral, and for a znode that stays
	// you need Persistent|Parents.
	Mode zk.CreateMode

	// Replace replaces a znode that is there already, even another session's, in
	// one transaction. It only does so with a znode that is older than its own. If
	// another process replaces its own later, it waits for that one to go, so that
	// two do not replace each other forever. Sequential modes ignore it, because
	// their path is always new.
	Replace bool

	made      bool // NewPresence has made it
	publisher publisher
}

// NewPresence returns an ephemeral presence at path. Call Start to publish it.
func NewPresence(s zk.SessionSource, path string, data []byte) *Presence {
	return &Presence{Session: s, Path: path, Data: data, Mode: zk.Ephemeral, made: true}
}

// Start publishes the znode, returns once it is there, and keeps it there until
// Stop. Errors: ctx's; [zk.ErrNodeExists] if there is a znode that no session
// owns, because it would never go; and those of [zk.Session.Create]. After an error
// nothing is left, or it is being removed in the background. If the presence has
// already started, Start only waits. You can start it again after Stop, with Data.
func (p *Presence) Start(ctx context.Context) error {
	if _, err := session(ctx, p.Session, "start presence", p.Path); err != nil {
		return err
	}
	return p.publisher.start(ctx, func() *publication {
		mode := p.Mode
		if mode == 0 && !p.made {
			mode = zk.Ephemeral
		}
		return &publication{src: p.Session, op: "presence", path: p.Path, mode: mode, data: p.Data, replace: p.Replace}
	})
}

// Set changes the data, and returns once the znode has it. If the znode is not
// there, it waits. Errors: those of every write, after which the data is what
// it was; ctx's, with [zk.MaybeApplied], after which the data will still be
// written; the session's once a [*zk.Session] is over; and [zk.ErrClosed] after
// Stop.
func (p *Presence) Set(ctx context.Context, data []byte) error {
	return p.publisher.set(ctx, "set presence", p.Path, data)
}

// ActualPath returns the path of the znode, or "" before there is one. In
// Sequential modes each new znode has another path.
func (p *Presence) ActualPath() string { return p.publisher.actualPath() }

// Published returns a channel that has the newest state after each change: true
// when the znode is there, and false when it is not, as far as this member
// knows. All calls from Start to Stop return the same channel. It is for one
// receiver, and is closed at the end. Before Start it is nil.
func (p *Presence) Published() <-chan bool {
	if now := p.publisher.current(); now != nil {
		return now.states
	}
	return nil
}

// Err returns nil while the znode is there, or while the presence waits for
// that of another session to go. Otherwise it says what has refused the last
// attempt, which is tried again. Once the presence has ended, it is
// [zk.ErrClosed] or the session's error.
func (p *Presence) Err() error { return p.publisher.lastError() }

// Stop deletes the znode, and only the one that this presence has created, and
// never a parent. Once it has returned, nothing more is published. If ctx is
// done first, it returns ctx's error, and the removal continues. Call Stop
// again to wait for it. You may stop a presence that has not started.
func (p *Presence) Stop(ctx context.Context) error {
	if ctx == nil {
		return badArgument("stop presence", p.Path, "nil context")
	}
	return p.publisher.finish(ctx, "stop presence")
}

// Close is [Presence.Stop] for callers whose context is already done. It waits for at most
// 10 s, and the rest continues in the background.
func (p *Presence) Close() error { return closeWithin(p.publisher.lastSession(), closeTimeout, p.Stop) }

// TTLPresence keeps a znode in the tree that does not belong to a session. Its
// time to live counts from the last renewal. So after a Stop or a crash, the znode
// stays for at least two thirds of TTL, and a process that starts again within
// that time finds it there. Several processes may keep one znode together. It
// then stays for at least half of TTL after the last of them.
//
// Layout: the znode PATH itself, persistent, with a time to live. Curator's
// PersistentTtlNode on the same path takes part. The znode stays as long as it
// has its child PATH/touch.
//
// Cost: one write each third of TTL, by all who keep the znode together, one to
// publish and one to Set; two local reads for each of them, one local watch,
// and a goroutine from Start to Stop.
//
// The ensemble's time counts, and the leader removes the znode within a second
// after TTL. If there is a znode already, it is kept as it is, with its own
// time to live, or without one. Curator 5.4, for example, makes a container
// with a child that has the time to live.
//
// So a release that changes TTL needs a new path. Or delete the znode after the
// rollout, and it is created again with the new TTL. Until then the old time to
// live counts, and the znode can expire between two renewals.
type TTLPresence struct {
	_ noCopy

	Session zk.SessionSource // a *zk.Member, normally
	Path    string
	Data    []byte        // written at the start, and whenever the time to live is renewed
	TTL     time.Duration // at least 100 ms

	publisher publisher
}

// NewTTLPresence returns a presence at path that stays for ttl after its last
// renewal. Call Start to publish it.
func NewTTLPresence(s zk.SessionSource, path string, ttl time.Duration) *TTLPresence {
	return &TTLPresence{Session: s, Path: path, TTL: ttl}
}

const minTTL = 100 * time.Millisecond

// Start publishes the znode as [Presence.Start] does, and then keeps it alive
// until Stop.
func (p *TTLPresence) Start(ctx context.Context) error {
	if _, err := session(ctx, p.Session, "start presence", p.Path); err != nil {
		return err
	}
	if p.TTL < minTTL {
		return badArgument("start presence", p.Path, "the TTL is less than 100 ms")
	}
	return p.publisher.start(ctx, func() *publication {
		return &publication{src: p.Session, op: "presence", path: p.Path, mode: zk.Persistent, ttl: p.TTL, data: p.Data}
	})
}

// Set changes the data, as [Presence.Set] does. If several processes keep the
// znode, the last write counts, and each of them writes its own data when it
// renews the time to live.
func (p *TTLPresence) Set(ctx context.Context, data []byte) error {
	return p.publisher.set(ctx, "set presence", p.Path, data)
}

// Err returns nil while the znode is there, and otherwise says why not, as
// [Presence.Err] does.
func (p *TTLPresence) Err() error { return p.publisher.lastError() }

// Stop ends the renewals. The znode stays for the rest of its time to live.
// If a write is in progress, Stop waits for it, as [Presence.Stop] does.
func (p *TTLPresence) Stop(ctx context.Context) error {
	if ctx == nil {
		return badArgument("stop presence", p.Path, "nil context")
	}
	return p.publisher.finish(ctx, "stop presence")
}

// Close is [TTLPresence.Stop] for callers whose context is already done. It waits for at most
// 10 s, and the rest continues in the background.
func (p *TTLPresence) Close() error {
	return closeWithin(p.publisher.lastSession(), closeTimeout, p.Stop)
}
