// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"time"

	"github.com/zk/zk"
)

// Presence keeps a znode in the tree for as long as this process is running,
// for example to publish the process's status. If the session expires or
// another client deletes the znode, the Presence recreates it with the data
// that was last set.
//
//	p := recipes.NewPresence(m, "/app/status/host-1", []byte("starting"))
//	if err := p.Start(ctx); err != nil {
//		return err
//	}
//	defer p.Close()
//	err := p.Set(ctx, []byte("ready"))
//
// A Presence announces a process, but does not provide mutual exclusion. Use a
// [Lock] for that. The znode stays in the tree while its session is suspended,
// and after a crash it stays until the session times out.
//
// If another session already has an ephemeral znode at the path, Start waits
// until that znode is deleted, unless Replace is set. Start also waits for the
// znode of another Presence in this process that was never stopped, so always
// defer Close.
//
// # Cost
//
// Start, Set and Stop take one write each. A Presence also takes one local
// read, one local watch, and a goroutine from Start to Stop.
//
// # Sharing a path with Curator
//
// The znode is PATH itself, or in a sequential mode PATH followed by a sequence
// number. If Curator's PersistentNode uses the same path, it and the Presence
// take turns owning the znode.
type Presence struct {
	_ noCopy

	// Session provides the presence's sessions. With a *zk.Member, the presence
	// survives the expiry of a session. With a *zk.Session, it ends when that
	// session ends.
	Session zk.SessionSource

	Path string // in a sequential mode, the prefix to which the number is appended
	Data []byte // the znode's initial data; nil is stored as null

	// Mode is the mode with which the znode is created. It is usually
	// zk.Ephemeral, which NewPresence sets, or zk.Ephemeral|zk.Sequential.
	// Without Ephemeral, the znode remains if this process ends without calling
	// Stop, and the next process takes it over. In every mode, missing parents
	// are created as containers.
	//
	// In a Presence that was not created by NewPresence, a Mode of 0 means
	// Ephemeral. Because zk.Persistent is 0, such a Presence needs
	// zk.Persistent|zk.Parents to get a persistent znode.
	Mode zk.CreateMode

	// Replace makes Start replace an existing znode at the path in a single
	// transaction, even if the znode belongs to another session. Sequential
	// modes ignore Replace, because they always create a new path.
	//
	// A Presence only replaces znodes that are older than its own. If another
	// process later replaces this Presence's znode, the Presence waits until
	// the newer znode is deleted, so that two processes do not keep replacing
	// each other's znodes forever.
	Replace bool

	made      bool // whether NewPresence created this Presence
	publisher publisher
}

// NewPresence returns a Presence for an ephemeral znode at path. Call Start to
// create the znode.
func NewPresence(s zk.SessionSource, path string, data []byte) *Presence {
	return &Presence{Session: s, Path: path, Data: data, Mode: zk.Ephemeral, made: true}
}

// Start creates the znode, and blocks until it exists. The Presence then keeps
// the znode in the tree until Stop is called. If the Presence has already been
// started, Start only waits for the znode. You can call Start again after Stop,
// in which case the znode begins with the Data field again.
//
// If the path is taken by a znode that no session owns, waiting for that znode
// would never end. Start then fails with [zk.ErrNodeExists], unless Replace is
// set or the Presence takes the znode over (see Mode). Start can also return
// the context's error and the errors of [zk.Session.Create]. After an error,
// either no znode is left, or it is being deleted in the background.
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

// Set changes the znode's data, and blocks until the data has been written. If
// the znode does not exist at the moment, Set waits for it to be recreated.
//
// Set can fail in these ways:
//
//   - Set can return the usual write errors, after which the data is unchanged.
//   - It returns the context's error if ctx is done. If [zk.MaybeApplied] is
//     true for that error, the Presence will still write the data.
//   - It returns the session's error if the Presence was created with a
//     [*zk.Session] that has ended.
//   - It returns [zk.ErrClosed] after Stop.
func (p *Presence) Set(ctx context.Context, data []byte) error {
	return p.publisher.set(ctx, "set presence", p.Path, data)
}

// ActualPath returns the path of the znode, or "" before the znode is first
// created. In a sequential mode, the path changes each time the znode is
// recreated.
func (p *Presence) ActualPath() string { return p.publisher.actualPath() }

// Published returns a channel that reports changes in whether the znode exists,
// as far as this member knows: true when it exists, and false when it does not.
// The channel holds only the newest state, and is meant for a single receiver.
//
// All calls between Start and Stop return the same channel, which is closed
// when the Presence ends. Before Start, Published returns nil.
func (p *Presence) Published() <-chan bool {
	if now := p.publisher.current(); now != nil {
		return now.states
	}
	return nil
}

// Err returns nil while the znode exists, and while the Presence is waiting for
// another session's znode to be deleted. Otherwise it returns the error of the
// last attempt to publish the znode, which the Presence keeps retrying.
//
// Once the Presence has ended, Err returns [zk.ErrClosed] or the session's
// error.
func (p *Presence) Err() error { return p.publisher.lastError() }

// Stop deletes the znode that this Presence has created or taken over. It never
// deletes any other znode, not even a parent. Once Stop has returned, the
// Presence publishes nothing more. It is safe to stop a Presence that was never
// started.
//
// If ctx is done before the znode is deleted, Stop returns the context's error,
// and the removal continues in the background. Call Stop again to wait for it.
func (p *Presence) Stop(ctx context.Context) error {
	if ctx == nil {
		return badArgument("stop presence", p.Path, "nil context")
	}
	return p.publisher.finish(ctx, "stop presence")
}

// Close is like [Presence.Stop], but needs no context, which suits callers
// whose context is already done. It waits for at most 10 s, after which the
// removal continues in the background.
func (p *Presence) Close() error { return closeWithin(p.publisher.lastSession(), closeTimeout, p.Stop) }

// TTLPresence keeps a znode in the tree by renewing its time to live (TTL).
// Unlike the ephemeral znode of a [Presence], the znode does not belong to a
// session, so it can survive a restart of the process.
//
//	p := recipes.NewTTLPresence(m, "/app/installed/host-1", 10*time.Minute)
//	if err := p.Start(ctx); err != nil {
//		return err
//	}
//	defer p.Close()
//
// The TTL is measured from the last renewal, in the ensemble's time, and the
// ensemble's leader deletes the znode within a second after the TTL has run
// out. After a Stop or a crash, the znode remains for at least two thirds of
// TTL, so a process that restarts within that time finds it still there.
//
// Several processes may keep the same znode alive. It then remains for at least
// half of TTL after the last of them has stopped.
//
// # Changing the TTL
//
// If the znode already exists, a TTLPresence uses it as it is, whether it has a
// different TTL or none at all. If a new release of your program changes TTL,
// it therefore needs a new path. Alternatively, delete the znode after the
// rollout, and it is recreated with the new TTL. Until then the old TTL
// applies, so the znode can expire between two renewals.
//
// # Cost
//
// The znode is renewed three times per TTL, however many processes keep it
// alive, and each renewal takes one write. Start and Set take one write each,
// and every write comes with two local reads. A TTLPresence also takes one
// local watch, and a goroutine from Start to Stop.
//
// # Sharing a path with Curator
//
// The znode is PATH itself, and is persistent with a TTL. A program that uses
// Curator's PersistentTtlNode on the same path helps to keep the znode alive.
// In Curator 5.4, for example, PersistentTtlNode creates PATH as a container,
// and gives the TTL to the child PATH/touch. PATH is not deleted as long as
// that child exists.
type TTLPresence struct {
	_ noCopy

	Session zk.SessionSource // normally a *zk.Member
	Path    string
	Data    []byte        // written by Start, and again at each renewal
	TTL     time.Duration // at least 100 ms

	publisher publisher
}

// NewTTLPresence returns a TTLPresence for a znode at path that expires ttl
// after its last renewal. Call Start to create the znode.
func NewTTLPresence(s zk.SessionSource, path string, ttl time.Duration) *TTLPresence {
	return &TTLPresence{Session: s, Path: path, TTL: ttl}
}

const minTTL = 100 * time.Millisecond

// Start creates the znode as [Presence.Start] does, and then keeps renewing it
// in the background until Stop is called.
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

// Set changes the znode's data, as [Presence.Set] does. If several processes
// keep the znode alive, the last write wins. Each of those processes writes its
// own data whenever it renews the TTL.
func (p *TTLPresence) Set(ctx context.Context, data []byte) error {
	return p.publisher.set(ctx, "set presence", p.Path, data)
}

// Err returns nil while the znode exists, and otherwise returns the reason why
// it does not. See [Presence.Err] for the details.
func (p *TTLPresence) Err() error { return p.publisher.lastError() }

// Stop stops renewing the znode, which remains until its TTL runs out. If a
// write is in progress, Stop waits for it, as [Presence.Stop] does.
func (p *TTLPresence) Stop(ctx context.Context) error {
	if ctx == nil {
		return badArgument("stop presence", p.Path, "nil context")
	}
	return p.publisher.finish(ctx, "stop presence")
}

// Close is like [TTLPresence.Stop], but needs no context, which suits callers
// whose context is already done. It waits for at most 10 s, after which a write
// that is still in progress continues in the background.
func (p *TTLPresence) Close() error {
	return closeWithin(p.publisher.lastSession(), closeTimeout, p.Stop)
}
