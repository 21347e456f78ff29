// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/publish"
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
// until that znode is deleted, unless Replace is set. Start waits in the same
// way if an earlier Presence in this process used the path and was never
// stopped, so always defer Close.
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
	// zk.Ephemeral, which NewPresence sets, or zk.Ephemeral|zk.Sequential. In
	// every mode, missing parents are created as containers.
	//
	// If Mode lacks Ephemeral and this process ends without calling Stop, the
	// znode remains. The next process that starts the same Presence then takes
	// over the existing znode as its own.
	//
	// If you build a Presence as a struct literal instead of calling
	// NewPresence, a Mode of 0 means Ephemeral. The constant zk.Persistent is
	// also 0, so setting it alone has no effect there. To get a persistent
	// znode from a struct literal, set Mode to zk.Persistent|zk.Parents.
	Mode zk.CreateMode

	// Replace makes Start replace an existing znode at the path in a single
	// transaction, even if the znode belongs to another session. Sequential
	// modes ignore Replace, because they always create a new path.
	//
	// Suppose that this Presence has created its znode, and another process
	// then replaces that znode. This Presence does not take the path back, but
	// waits until the other process's znode is deleted. A Presence only ever
	// replaces znodes that are older than its own, so that two processes do not
	// keep replacing each other's znodes forever.
	Replace bool

	made      bool // whether NewPresence created this Presence
	publisher publish.Publisher
}

// NewPresence returns a Presence for an ephemeral znode at path. Call Start to
// create the znode.
func NewPresence(src zk.SessionSource, path string, data []byte) *Presence {
	return &Presence{Session: src, Path: path, Data: data, Mode: zk.Ephemeral, made: true}
}

// Start creates the znode, and blocks until it exists. The Presence then keeps
// the znode in the tree until Stop is called. If the Presence has already been
// started, Start only waits for the znode. You can call Start again after Stop,
// in which case the znode begins with the Data field again.
//
// If a znode that is not ephemeral already exists at the path, Start does not
// wait for it to be deleted, but fails with [zk.ErrNodeExists]. There are two
// exceptions: Start replaces the znode if Replace is set, and takes it over in
// the case that [Presence.Mode] describes.
//
// Start can also return the context's error and the errors of
// [zk.Session.Create]. If Start fails after creating the znode, the znode has
// been deleted, or is being deleted in the background.
func (p *Presence) Start(ctx context.Context) error {
	if _, err := call.Session(ctx, p.Session, "start presence", p.Path); err != nil {
		return err
	}
	return p.publisher.Start(ctx, func() publish.Znode {
		mode := p.Mode
		if mode == 0 && !p.made {
			mode = zk.Ephemeral
		}
		return publish.Znode{Src: p.Session, Op: "presence", Path: p.Path, Mode: mode, Data: p.Data, Replace: p.Replace}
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
	return p.publisher.Set(ctx, "set presence", p.Path, data)
}

// ActualPath returns the path of the znode, or "" before the znode is first
// created. In a sequential mode, the path changes each time the znode is
// recreated.
func (p *Presence) ActualPath() string { return p.publisher.ActualPath() }

// Published returns a channel that reports changes in whether the znode exists,
// as far as this member knows: true when it exists, and false when it does not.
// The channel holds only the newest state, and is meant for a single receiver.
//
// All calls between Start and Stop return the same channel, which is closed
// when the Presence ends. Before Start, Published returns nil.
func (p *Presence) Published() <-chan bool {
	return p.publisher.Published()
}

// Err returns nil while the znode exists, and while the Presence is waiting for
// another session's znode to be deleted. Otherwise it says why the znode is
// missing:
//
//   - If the last attempt to publish the znode has failed, Err returns the
//     error of that attempt. The Presence keeps retrying.
//   - If the znode was deleted because its session expired, Err returns the
//     session's error. During a network partition, Err stays nil until this
//     process learns of the expiry.
//
// Once the Presence has ended, Err returns [zk.ErrClosed] or the session's
// error.
func (p *Presence) Err() error { return p.publisher.LastError() }

// Stop deletes the znode that this Presence has created or taken over. It never
// deletes any other znode, not even a parent. Once Stop has returned, the
// Presence publishes nothing more. It is safe to stop a Presence that was never
// started.
//
// If the creation of a persistent znode has had an unknown outcome, Stop takes
// over a persistent znode at Path that has the same data, and deletes it.
//
// If ctx is done before the znode is deleted, Stop returns the context's error,
// and the removal continues in the background. Call Stop again to wait for it.
func (p *Presence) Stop(ctx context.Context) error {
	if ctx == nil {
		return fault.BadArgument("stop presence", p.Path, "nil context")
	}
	return p.publisher.Finish(ctx, "stop presence")
}

// Close is like [Presence.Stop], but needs no context, which suits callers
// whose context is already done. It waits for at most 10 s, after which the
// removal continues in the background.
func (p *Presence) Close() error {
	return call.CloseWithin(p.publisher.LastSession(), call.CloseTimeout, p.Stop)
}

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
// The TTL is measured from the last renewal, in the ensemble's time. Once the
// TTL has run out, the ensemble's leader deletes the znode within a second.
//
// The znode is renewed whenever a third of TTL has passed. After a Stop or a
// crash, it therefore remains for at least two thirds of TTL, and a process
// that restarts within that time finds it still there.
//
// Several processes may keep the same znode alive. It then remains for at least
// half of TTL after the last of them has stopped.
//
// # Changing the TTL
//
// If the znode exists with a different TTL, Start deletes and recreates it in one
// transaction, and watchers see both events. The znode keeps its ACL. If several
// processes share the znode, it has the TTL of the one that started last.
//
// A znode that has children or no TTL is not recreated. Neither is any znode on a
// Go client, because a client cannot read a TTL. To change the TTL there, use a
// new path, or delete the znode after the rollout. Until then the znode has the
// old TTL, and so it can expire between two renewals.
//
// # Cost
//
// The znode is renewed three times per TTL, however many processes keep it
// alive. Each renewal, Start and Set costs one write and two local reads. From
// Start to Stop, a TTLPresence also keeps one local watch and runs one
// goroutine.
//
// # Sharing a path with Curator
//
// A TTLPresence creates PATH itself as a persistent znode with a TTL. A program
// that uses Curator's PersistentTtlNode can share the path, and then keeps the
// znode alive too. Curator 5.4, for example, does so by creating PATH as a
// container with a child PATH/touch that has the TTL. PATH is not deleted as
// long as that child exists.
type TTLPresence struct {
	_ noCopy

	Session zk.SessionSource // normally a *zk.Member
	Path    string
	Data    []byte        // written by Start, and again at each renewal
	TTL     time.Duration // at least 100 ms

	publisher publish.Publisher
}

// NewTTLPresence returns a TTLPresence for a znode at path that expires ttl
// after its last renewal. Call Start to create the znode.
func NewTTLPresence(src zk.SessionSource, path string, ttl time.Duration) *TTLPresence {
	return &TTLPresence{Session: src, Path: path, TTL: ttl}
}

const minTTL = 100 * time.Millisecond

// Start creates the znode as [Presence.Start] does, and then keeps renewing it
// in the background until Stop is called.
func (p *TTLPresence) Start(ctx context.Context) error {
	if _, err := call.Session(ctx, p.Session, "start presence", p.Path); err != nil {
		return err
	}
	if p.TTL < minTTL {
		return fault.BadArgument("start presence", p.Path, "the TTL is less than 100 ms")
	}
	return p.publisher.Start(ctx, func() publish.Znode {
		return publish.Znode{
			Src: p.Session, Op: "presence", Path: p.Path, Mode: zk.Persistent, TTL: p.TTL, Data: p.Data,
		}
	})
}

// Set changes the znode's data, as [Presence.Set] does. If several processes
// keep the znode alive, the last write wins. Each of those processes writes its
// own data whenever it renews the TTL.
func (p *TTLPresence) Set(ctx context.Context, data []byte) error {
	return p.publisher.Set(ctx, "set presence", p.Path, data)
}

// Err returns nil while the znode exists, and otherwise returns the reason why
// it does not. See [Presence.Err] for the details.
func (p *TTLPresence) Err() error { return p.publisher.LastError() }

// Stop stops renewing the znode, which remains until its TTL runs out. If a
// write is in progress, Stop waits for it, as [Presence.Stop] does.
func (p *TTLPresence) Stop(ctx context.Context) error {
	if ctx == nil {
		return fault.BadArgument("stop presence", p.Path, "nil context")
	}
	return p.publisher.Finish(ctx, "stop presence")
}

// Close is like [TTLPresence.Stop], but needs no context, which suits callers
// whose context is already done. It waits for at most 10 s, after which a write
// that is still in progress continues in the background.
func (p *TTLPresence) Close() error {
	return call.CloseWithin(p.publisher.LastSession(), call.CloseTimeout, p.Stop)
}
