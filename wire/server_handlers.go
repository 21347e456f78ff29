// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/nocopy"
	"github.com/zk/zk/internal/zkproto"
)

// The handlers in this file execute the requests that are not submitted to the
// member as writes. A connection's writer goroutine calls the handler when the
// request reaches the head of the queue. Each handler appends the body of the
// reply to b, as described for the field operation.read.

func handlePing(_ *conn, _ *request, b []byte) ([]byte, zk.Zxid, error) { return b, 0, nil }

func handleExists(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	st, ok, z, err := c.listener.Stat(c.ctx, r.path, r.watch)
	if err == nil && !ok {
		err = zk.ErrNoNode // A requested watch has been set despite this error (WP-24).
	}
	return zkproto.AppendStat(b, c.clientStat(r.path, st)), z, err
}

func handleGetData(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	read := &nocopy.Context{Context: c.ctx}
	empty, st, z, err := c.listener.Read(read, r.path, r.watch)
	if empty == nil {
		return zkproto.AppendStat(zkproto.AppendBuffer(b, nil), st), z, err
	}
	if r.path == zkproto.ConfigPath && read.Data != "" {
		read.Data = forClients(read.Data)
		st.DataLength = len(read.Data)
	}
	return zkproto.AppendStat(zkproto.AppendString(b, read.Data), st), z, err
}

func handleGetACL(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	acl, st, z, err := c.listener.ACL(c.ctx, r.path)
	return zkproto.AppendStat(zkproto.AppendACL(b, acl), c.clientStat(r.path, st)), z, err
}

func handleGetChildren(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	names, st, z, err := c.listener.List(c.ctx, r.path, r.watch)
	b = zkproto.AppendStrings(b, names)
	if r.op == zkproto.OpGetChildren2 {
		b = zkproto.AppendStat(b, c.clientStat(r.path, st))
	}
	return b, z, err
}

func handleCountChildren(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	n, z, err := c.listener.Descendants(c.ctx, r.path)
	return zkproto.AppendInt(b, int32(n)), z, err
}

func handleGetEphemerals(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	paths, z, err := c.listener.Ephemerals(c.ctx, r.path)
	return zkproto.AppendStrings(b, paths), z, err
}

// handleSync executes a sync request. A successful sync also guarantees to the
// client that its session will last for at least two thirds of the session
// timeout, counted from when the client sent the sync. If the session's lease
// would run out sooner, handleSync first renews the lease with the leader. The
// reply to a ping gives no such guarantee.
func handleSync(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	if time.Until(c.session.Deadline()) < c.timeout*2/3 {
		if err := c.listener.Renew(c.ctx); err != nil {
			return b, 0, err
		}
	}
	return zkproto.AppendString(b, r.path), 0, c.session.Sync(c.ctx)
}

func handleAddWatch(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	return zkproto.AppendInt(b, 0), 0, c.listener.AddWatch(r.path, r.number == 1)
}

func handleCheckWatches(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	return b, 0, c.listener.CheckWatches(r.path, watchType(r.number))
}

func handleRemoveWatches(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	return b, 0, c.listener.RemoveWatches(r.path, watchType(r.number))
}

// watchType converts a watch type from its number in the protocol. An unknown
// number becomes 0, which the member rejects (WT-27).
func watchType(n int32) zk.WatchType {
	if n < 0 || n > int32(zk.WatchTypePersistentRecursive) {
		return 0
	}
	return zk.WatchType(n)
}

func handleSetWatches(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	w := r.body.(*watchSet)
	return b, 0, c.listener.SetWatches(w.since, w.set)
}

var errScheme = errors.New("wire: a client may not claim this scheme")

// handleAuth executes an auth request, with which a client adds an identity to
// its session. The result depends on the scheme:
//
//   - The scheme digest is accepted, because the identity is derived from a
//     password.
//   - The scheme ip is ignored, because the server already knows the client's
//     address.
//   - Any other scheme is rejected, because the client could claim any identity
//     without proof (DM-111).
func handleAuth(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	a := r.body.(*authPacket)
	switch a.scheme {
	case "digest":
		err := c.listener.AddAuth(c.ctx, zk.Auth{Scheme: a.scheme, Cred: a.data})
		if errors.Is(err, zk.ErrAuthFailed) { // Log the reason, because the reply has only the code.
			c.srv.clientLog.warn("digest: "+err.Error(), c.addr)
		}
		return b, 0, err
	case "ip":
		return b, 0, nil
	}
	c.srv.stats.authFailed.Add(1)
	err := errors.Join(zk.ErrAuthFailed, errScheme)
	c.listener.Audit("add auth", err, slog.String("auth", a.scheme))
	return b, 0, err
}

// handleWhoAmI returns the session's identities to the client. For a digest
// identity it returns only the user name, and never the password hash (DM-52).
func handleWhoAmI(c *conn, _ *request, b []byte) ([]byte, zk.Zxid, error) {
	ids := c.listener.Identities()
	b = zkproto.AppendInt(b, int32(len(ids)))
	for _, id := range ids {
		user := id.ID
		if id.Scheme == "digest" {
			user, _, _ = strings.Cut(user, ":")
		}
		b = zkproto.AppendString(zkproto.AppendString(b, id.Scheme), user)
	}
	return b, 0, nil
}

// handleClose closes the session at the client's request. The session's
// ephemeral znodes are deleted before the reply is sent (WP-27).
func handleClose(c *conn, _ *request, b []byte) ([]byte, zk.Zxid, error) {
	c.leaving.Store(true)
	if c.session.Close() != nil {
		// The session may still be alive, so the client must close it on another
		// member. ErrSessionMoved makes the server drop the connection without a
		// reply.
		return b, 0, zk.ErrSessionMoved
	}
	c.closed = true
	return b, c.listener.Ended(), nil
}
