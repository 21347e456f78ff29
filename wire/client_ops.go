// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/internal/zkproto"
)

// validPath checks a path like zk.ValidPath, except that it does not apply zk's
// length limit, because ZooKeeper allows longer paths.
func validPath(path string) error {
	if why := zkpath.Bad(path); why != "" {
		return &zk.Error{Op: "path", Path: path, Code: zk.ErrBadArguments, Err: errors.New(why)}
	}
	return nil
}

// full converts a caller's path to the path on the server, by prepending the
// chroot.
func (c *Client) full(path string) string {
	if path == "/" && c.chroot != "" {
		return c.chroot
	}
	return c.chroot + path
}

// local converts a path from the server to the path that the caller sees, by
// removing the chroot.
func (c *Client) local(full string) string {
	if c.chroot == "" {
		return full
	}
	if full == c.chroot {
		return "/"
	}
	if rest, ok := strings.CutPrefix(full, c.chroot+"/"); ok {
		return "/" + rest
	}
	return full
}

// newPathRequest returns a request for the znode at path, whose body the caller
// still has to fill in. It fails if the path is invalid, so that such a request
// is never sent (DM-10).
func (c *Client) newPathRequest(op zkproto.Opcode, name, path string) (clientRequest, error) {
	q := clientRequest{op: op, name: name, path: path, size: len(c.chroot) + len(path)}
	if err := validPath(path); err != nil {
		return q, &zk.Error{Op: name, Path: path, Code: zk.ErrBadArguments, Err: err}
	}
	return q, nil
}

// pathBody returns the encoder for a request body that consists only of a path.
func pathBody(full string) func([]byte) []byte {
	return func(b []byte) []byte { return zkproto.AppendString(b, full) }
}

// pathWatchBody returns the encoder for the body of a read request, which
// consists of a path and a flag that asks for a watch.
func pathWatchBody(full string, watch bool) func([]byte) []byte {
	return func(b []byte) []byte { return zkproto.AppendBool(zkproto.AppendString(b, full), watch) }
}

// Get returns the data and the Stat of the znode at path. The data is nil if
// the znode holds null. Get can fail with [zk.ErrNoNode] or [zk.ErrNoAuth].
func (c *Client) Get(ctx context.Context, path string) ([]byte, zk.Stat, error) {
	data, st, _, err := c.get(ctx, path, false)
	return data, st, err
}

// GetW is like [Client.Get], but also sets a one-shot watch on the znode's
// data. If the read fails, no watch is set.
//
// The returned channel delivers one event when the znode is changed or deleted,
// and is then closed. If the session ends first, that event is EventSession. If
// ctx is done first, the channel is closed without an event.
//
// The watch stays active when the client reconnects to another server. A change
// that happened while the client was disconnected is reported with the zxid -1.
func (c *Client) GetW(ctx context.Context, path string) ([]byte, zk.Stat, <-chan zk.Event, error) {
	return c.get(ctx, path, true)
}

func (c *Client) get(ctx context.Context, path string, watch bool) ([]byte, zk.Stat, <-chan zk.Event, error) {
	var r struct {
		data []byte
		st   zk.Stat
		w    *clientWatcher
	}
	q, err := c.newPathRequest(zkproto.OpGetData, "get", path)
	if err != nil {
		return nil, zk.Stat{}, nil, err
	}
	q.read, q.body = true, pathWatchBody(c.full(path), watch)
	q.decode = func(d *zkproto.Decoder) { r.data, r.st = bytes.Clone(d.Buffer()), d.Stat() }
	if watch {
		c.watchOnce(ctx, &q, func(zk.Code) int { return watchData }, &r.w)
	}
	if err := c.do(ctx, q); err != nil {
		return nil, zk.Stat{}, nil, err
	}
	return r.data, r.st, r.w.events(), nil
}

// Exists returns the Stat of the znode at path, and reports whether the znode
// exists. A missing znode is not an error. Exists can fail with [zk.ErrNoAuth].
func (c *Client) Exists(ctx context.Context, path string) (zk.Stat, bool, error) {
	st, ok, _, err := c.exists(ctx, path, false)
	return st, ok, err
}

// ExistsW is like [Client.Exists], but also sets a one-shot watch, whether or
// not the znode exists. The channel delivers one event when the znode is
// created, changed or deleted. In other respects the watch behaves like that of
// [Client.GetW].
func (c *Client) ExistsW(ctx context.Context, path string) (zk.Stat, bool, <-chan zk.Event, error) {
	return c.exists(ctx, path, true)
}

func (c *Client) exists(ctx context.Context, path string, watch bool) (zk.Stat, bool, <-chan zk.Event, error) {
	var r struct {
		st zk.Stat
		w  *clientWatcher
	}
	q, err := c.newPathRequest(zkproto.OpExists, "exists", path)
	if err != nil {
		return zk.Stat{}, false, nil, err
	}
	q.read, q.body = true, pathWatchBody(c.full(path), watch)
	q.decode = func(d *zkproto.Decoder) { r.st = d.Stat() }
	if watch {
		c.watchOnce(ctx, &q, func(code zk.Code) int {
			if code == zk.ErrNoNode {
				return watchExist // This watch fires when the znode is created (WT-31).
			}
			return watchData
		}, &r.w)
	}
	_, err = c.exchange(ctx, q)
	if err == nil {
		return r.st, true, r.w.events(), nil
	}
	if e, ok := err.(*zk.Error); ok && e.Code == zk.ErrNoNode {
		return zk.Stat{}, false, r.w.events(), nil
	}
	return zk.Stat{}, false, nil, err
}

// Children returns the names of a znode's children, sorted in byte order, and
// the Stat of the znode itself. The Stat is zero if ClientConfig.Legacy is set.
// Children can fail with [zk.ErrNoNode] or [zk.ErrNoAuth].
func (c *Client) Children(ctx context.Context, path string) ([]string, zk.Stat, error) {
	names, st, _, err := c.children(ctx, path, false)
	return names, st, err
}

// ChildrenW is like [Client.Children], but also sets a one-shot watch on the
// znode's children. The channel delivers one event when a child is created or
// deleted, or when the znode itself is deleted. In other respects the watch
// behaves like that of [Client.GetW].
func (c *Client) ChildrenW(ctx context.Context, path string) ([]string, zk.Stat, <-chan zk.Event, error) {
	return c.children(ctx, path, true)
}

func (c *Client) children(ctx context.Context, path string, watch bool) ([]string, zk.Stat, <-chan zk.Event, error) {
	var r struct {
		names []string
		st    zk.Stat
		w     *clientWatcher
	}
	op := zkproto.OpGetChildren2
	if c.cfg.Legacy {
		op = zkproto.OpGetChildren
	}
	q, err := c.newPathRequest(op, "children", path)
	if err != nil {
		return nil, zk.Stat{}, nil, err
	}
	q.read, q.body = true, pathWatchBody(c.full(path), watch)
	q.decode = func(d *zkproto.Decoder) {
		r.names = d.Texts()
		if op == zkproto.OpGetChildren2 {
			r.st = d.Stat()
		}
	}
	if watch {
		c.watchOnce(ctx, &q, func(zk.Code) int { return watchChild }, &r.w)
	}
	if err := c.do(ctx, q); err != nil {
		return nil, zk.Stat{}, nil, err
	}
	slices.Sort(r.names)
	return r.names, r.st, r.w.events(), nil
}

// Descendants returns the number of znodes below path, at any depth. It can
// fail with [zk.ErrNoNode] or [zk.ErrNoAuth].
func (c *Client) Descendants(ctx context.Context, path string) (int, error) {
	q, err := c.newPathRequest(zkproto.OpCountChildren, "count", path)
	if err != nil {
		return 0, err
	}
	var n int32
	q.read, q.body, q.decode = true, pathBody(c.full(path)), func(d *zkproto.Decoder) { n = d.Int() }
	if err := c.do(ctx, q); err != nil {
		return 0, err
	}
	return int(n), nil
}

// Ephemerals returns the paths of this session's ephemeral znodes that start
// with prefix, sorted in byte order. The prefix is compared as a plain string,
// so "/a" also matches "/ab".
func (c *Client) Ephemerals(ctx context.Context, prefix string) ([]string, error) {
	var paths []string
	q := clientRequest{op: zkproto.OpGetEphemerals, name: "ephemerals", path: prefix, size: len(prefix), read: true,
		body: pathBody(c.chroot + prefix), decode: func(d *zkproto.Decoder) { paths = d.Texts() }}
	if err := c.do(ctx, q); err != nil {
		return nil, err
	}
	for i := range paths {
		paths[i] = c.local(paths[i])
	}
	slices.Sort(paths)
	return paths, nil
}

// GetACL returns a znode's access control list (ACL) and its Stat. Unless the
// session has PermAdmin on the znode, the password hashes of digest identities
// are hidden. GetACL can fail with [zk.ErrNoNode] or [zk.ErrNoAuth].
func (c *Client) GetACL(ctx context.Context, path string) ([]zk.ACL, zk.Stat, error) {
	q, err := c.newPathRequest(zkproto.OpGetACL, "get acl", path)
	if err != nil {
		return nil, zk.Stat{}, err
	}
	var r struct {
		acl []zk.ACL
		st  zk.Stat
	}
	q.read, q.body = true, pathBody(c.full(path))
	q.decode = func(d *zkproto.Decoder) { r.acl, r.st = d.ACL(), d.Stat() }
	if err := c.do(ctx, q); err != nil {
		return nil, zk.Stat{}, err
	}
	return r.acl, r.st, nil
}

// SetACL replaces a znode's access control list (ACL), provided that version
// matches the znode's ACL version (aversion). Pass [zk.AnyVersion] to skip this
// check.
//
// Besides the errors that any write can return (see [Client.Create]), SetACL
// can fail with [zk.ErrNoNode], [zk.ErrNoAuth], [zk.ErrBadVersion] or
// [zk.ErrInvalidACL].
func (c *Client) SetACL(ctx context.Context, path string, acl []zk.ACL, version int32) (zk.Stat, error) {
	q, err := c.newPathRequest(zkproto.OpSetACL, "set acl", path)
	if err != nil {
		return zk.Stat{}, err
	}
	acl = slices.Clone(acl)
	full := c.full(path)
	var st zk.Stat
	for _, a := range acl {
		q.size += 12 + len(a.Scheme) + len(a.ID)
	}
	q.body = func(b []byte) []byte {
		return zkproto.AppendInt(zkproto.AppendACL(zkproto.AppendString(b, full), acl), version)
	}
	q.decode = func(d *zkproto.Decoder) { st = d.Stat() }
	if err := c.do(ctx, q); err != nil {
		return zk.Stat{}, err
	}
	return st, nil
}

// Sync blocks until the client's server has applied every write that was
// acknowledged, on any server, before the call.
func (c *Client) Sync(ctx context.Context) error {
	return c.do(ctx, clientRequest{
		op: zkproto.OpSync, name: "sync", read: true, body: pathBody(c.full("/")),
		decode: func(d *zkproto.Decoder) { d.Text() },
	})
}

// Ping sends a ping and blocks until the server replies. The server replies to
// the ping after it has answered all requests that were sent earlier on the
// same connection.
func (c *Client) Ping(ctx context.Context) error {
	return c.do(ctx, clientRequest{op: zkproto.OpPing, name: "ping", read: true, body: noBody})
}

// AddAuth adds credentials to the session. The client sends them on the current
// connection, and again on every later connection. If the server rejects a
// credential, the client shuts down with [zk.ErrAuthFailed], and can no longer
// use the session.
//
// If a credential has the scheme sasl, AddAuth performs a SASL login, as
// described for ClientConfig.Auth. If the server rejects that login, AddAuth
// fails with ErrAuthFailed, but the client does not shut down. The session
// remains usable, without the SASL identity.
func (c *Client) AddAuth(ctx context.Context, auth ...zk.Auth) error {
	for _, a := range auth {
		if a.Scheme == "sasl" {
			if err := c.addLogin(ctx, string(a.Cred)); err != nil {
				return err
			}
			continue
		}
		a.Cred = bytes.Clone(a.Cred)
		q := clientRequest{
			op: zkproto.OpAuth, name: "auth", size: len(a.Scheme) + len(a.Cred), read: true, body: authBody(a),
			scheme: a.Scheme,
		}
		q.accepted = func() {
			if !slices.ContainsFunc(c.auth, func(b zk.Auth) bool {
				return a.Scheme == b.Scheme && bytes.Equal(a.Cred, b.Cred)
			}) {
				c.auth = append(c.auth, a)
			}
		}
		if err := c.do(ctx, q); err != nil {
			return err
		}
	}
	return nil
}

// authBody returns the encoder for the body of an auth request, which adds the
// credential a to the session.
func authBody(a zk.Auth) func([]byte) []byte {
	return func(b []byte) []byte {
		return zkproto.AppendBuffer(zkproto.AppendString(zkproto.AppendInt(b, 0), a.Scheme), a.Cred)
	}
}

// Identities returns the identities that the server associates with this
// client, against which it checks ACLs.
func (c *Client) Identities(ctx context.Context) ([]zk.Identity, error) {
	var ids []zk.Identity
	q := clientRequest{op: zkproto.OpWhoAmI, name: "who am i", read: true, body: noBody,
		decode: func(d *zkproto.Decoder) {
			ids = nil
			for range max(d.Count(8), 0) {
				ids = append(ids, zk.Identity{Scheme: d.NullableText(), ID: d.NullableText()})
			}
		}}
	if err := c.do(ctx, q); err != nil {
		return nil, err
	}
	return ids, nil
}

// SASL sends one token of a SASL exchange and returns the server's response
// token. To log in with DIGEST-MD5, use ClientConfig.Auth or [Client.AddAuth],
// which perform the whole exchange.
//
// If the server is not configured for SASL, the result depends on its
// implementation. This package's [Server] rejects the request with
// [zk.ErrAuthFailed] if it has no SASL users. Other servers either do the same
// or return a nil response token.
func (c *Client) SASL(ctx context.Context, token []byte) ([]byte, error) {
	token = append([]byte{}, token...) // Never send null, or ZooKeeper 3.8.0 closes the connection.
	var answer []byte
	q := clientRequest{op: zkproto.OpSASL, name: "sasl", size: len(token),
		body:   func(b []byte) []byte { return zkproto.AppendBuffer(b, token) },
		decode: func(d *zkproto.Decoder) { answer = bytes.Clone(d.Buffer()) }}
	if err := c.do(ctx, q); err != nil {
		return nil, err
	}
	return answer, nil
}

// Config returns the ensemble's configuration in ZooKeeper's text format. The
// text has one "server.ID=..." line for each member, followed by the version of
// the configuration.
func (c *Client) Config(ctx context.Context) (string, zk.Stat, error) {
	var r struct {
		text string
		st   zk.Stat
	}
	q := clientRequest{op: zkproto.OpGetData, name: "config", path: zkproto.ConfigPath, read: true,
		body:   pathWatchBody(zkproto.ConfigPath, false),
		decode: func(d *zkproto.Decoder) { r.text, r.st = d.NullableText(), d.Stat() }}
	if err := c.do(ctx, q); err != nil {
		return "", zk.Stat{}, err
	}
	return r.text, r.st, nil
}

// Reconfig changes the membership of the ensemble, and returns the new
// configuration in the format of [Client.Config]. Describe the change in one of
// two ways:
//
//   - To add or remove individual members, use the parameters joining and
//     leaving. Pass one "server.ID=..." line for each new member in the first,
//     and the IDs of the members to remove in the second.
//   - To replace the whole membership, use the parameter members. Pass one
//     "server.ID=..." line for each member of the new configuration.
//
// The change is made only if the current configuration has the version from.
// Pass -1 to skip this check.
func (c *Client) Reconfig(
	ctx context.Context, joining, leaving, members []string, from int64,
) (string, zk.Stat, error) {
	var r struct {
		text string
		st   zk.Stat
	}
	// Encode an empty list as null, which is how the protocol says that a list
	// is absent. An empty string would have a different meaning.
	list := func(b []byte, ss []string) []byte {
		if len(ss) == 0 {
			return zkproto.AppendInt(b, -1)
		}
		return zkproto.AppendString(b, strings.Join(ss, ","))
	}
	joining, leaving, members = slices.Clone(joining), slices.Clone(leaving), slices.Clone(members)
	q := clientRequest{op: zkproto.OpReconfig, name: "reconfig", path: zkproto.ConfigPath,
		body: func(b []byte) []byte {
			return zkproto.AppendLong(list(list(list(b, joining), leaving), members), from)
		},
		decode: func(d *zkproto.Decoder) { r.text, r.st = d.NullableText(), d.Stat() }}
	if err := c.do(ctx, q); err != nil {
		return "", zk.Stat{}, err
	}
	return r.text, r.st, nil
}
