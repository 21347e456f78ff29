// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
	"github.com/zk/zk/internal/zkproto"
)

// validPath is zk.ValidPath, but allows the longer paths that ZooKeeper does.
func validPath(path string) error {
	if why := zkpath.Bad(path); why != "" {
		return &zk.Error{Op: "path", Path: path, Code: zk.ErrBadArguments, Err: errors.New(why)}
	}
	return nil
}

// full puts the chroot before a path.
func (c *Client) full(path string) string {
	if path == "/" && c.chroot != "" {
		return c.chroot
	}
	return c.chroot + path
}

// local takes the chroot off a path.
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

// newPathRequest begins a request about a znode. It rejects an invalid path
// before anything is sent (DM-10).
func (c *Client) newPathRequest(op zkproto.Opcode, name, path string) (clientRequest, error) {
	q := clientRequest{op: op, name: name, path: path, size: len(c.chroot) + len(path)}
	if err := validPath(path); err != nil {
		return q, &zk.Error{Op: name, Path: path, Code: zk.ErrBadArguments, Err: err}
	}
	return q, nil
}

// pathBody returns the body of a request that has only a path.
func pathBody(full string) func([]byte) []byte {
	return func(b []byte) []byte { return zkproto.AppendString(b, full) }
}

// pathWatchBody returns the body of a read that can set a watch.
func pathWatchBody(full string, watch bool) func([]byte) []byte {
	return func(b []byte) []byte { return zkproto.AppendBool(zkproto.AppendString(b, full), watch) }
}

// Get returns a znode's data, or nil if it is null, and its Stat. Errors: ErrNoNode, ErrNoAuth.
func (c *Client) Get(ctx context.Context, path string) ([]byte, zk.Stat, error) {
	data, st, _, err := c.get(ctx, path, false)
	return data, st, err
}

// GetW is Get with a one-shot watch on the znode's data. The channel yields one
// event and is then closed. The event comes when the znode is changed or
// deleted; if the session ends first, it is EventSession. When ctx ends, the
// channel is closed without an event. The watch survives a change of servers,
// and reports changes that it has missed meanwhile with zxid -1. If Get fails,
// no watch is left.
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

// Exists returns a znode's Stat. It is false if there is no such znode. Error: ErrNoAuth.
func (c *Client) Exists(ctx context.Context, path string) (zk.Stat, bool, error) {
	st, ok, _, err := c.exists(ctx, path, false)
	return st, ok, err
}

// ExistsW is Exists with a one-shot watch, which it sets whether or not the
// znode exists. The channel yields one event when the znode is created, changed
// or deleted. Otherwise it works as GetW.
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
				return watchExist // the watch waits for the znode to be created (WT-31)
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

// Children returns the names of a znode's children in byte order, and its Stat, which is zero with
// ClientConfig.Legacy. Errors: ErrNoNode, ErrNoAuth.
func (c *Client) Children(ctx context.Context, path string) ([]string, zk.Stat, error) {
	names, st, _, err := c.children(ctx, path, false)
	return names, st, err
}

// ChildrenW is Children with a one-shot watch on the znode's children. The
// channel yields one event when a child is created or deleted, or the znode
// itself is deleted. Otherwise it works as GetW.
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

// Descendants counts everything below a znode. Errors: ErrNoNode, ErrNoAuth.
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

// Ephemerals lists the paths of this session's ephemerals that start with
// prefix, compared as text, in byte order.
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

// GetACL returns a znode's access control list. Without PermAdmin the hashes of
// digest identities are hidden. Errors: ErrNoNode, ErrNoAuth.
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

// SetACL replaces a znode's access control list if its aversion is the one
// given, or AnyVersion. Errors: ErrNoNode, ErrNoAuth, ErrBadVersion,
// ErrInvalidACL, and those of every write.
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

// Sync returns once the server has applied everything that was answered anywhere before the call.
func (c *Client) Sync(ctx context.Context) error {
	return c.do(ctx, clientRequest{
		op: zkproto.OpSync, name: "sync", read: true, body: pathBody(c.full("/")),
		decode: func(d *zkproto.Decoder) { d.Text() },
	})
}

// Ping returns once the server has answered, after all requests that were sent before.
func (c *Client) Ping(ctx context.Context) error {
	return c.do(ctx, clientRequest{op: zkproto.OpPing, name: "ping", read: true, body: noBody})
}

// AddAuth adds identities to the session, on this connection and all later
// ones. If the server refuses one, the session ends for this client with
// ErrAuthFailed. The scheme sasl logs in, as in ClientConfig.Auth. A refused
// login is ErrAuthFailed too, but the session goes on without it.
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

// authBody returns the body of a request that adds an identity.
func authBody(a zk.Auth) func([]byte) []byte {
	return func(b []byte) []byte {
		return zkproto.AppendBuffer(zkproto.AppendString(zkproto.AppendInt(b, 0), a.Scheme), a.Cred)
	}
}

// Identities returns the identities that the server has for this client.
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

// SASL sends one token of a SASL exchange, and returns the server's. A server
// without SASL answers nil, or refuses with ErrAuthFailed, as a Server without
// users does.
func (c *Client) SASL(ctx context.Context, token []byte) ([]byte, error) {
	token = append([]byte{}, token...) // ZooKeeper 3.8.0 would close the connection if the token were null
	var answer []byte
	q := clientRequest{op: zkproto.OpSASL, name: "sasl", size: len(token),
		body:   func(b []byte) []byte { return zkproto.AppendBuffer(b, token) },
		decode: func(d *zkproto.Decoder) { answer = bytes.Clone(d.Buffer()) }}
	if err := c.do(ctx, q); err != nil {
		return nil, err
	}
	return answer, nil
}

// Config returns the members of the ensemble, with one "server.ID=..." line for
// each, and then the version.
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

// Reconfig changes the members of the ensemble. Give it the ids of those that
// leave and "server.ID=..." lines for those that join, or a whole new list in
// members. from is the version that the configuration must have, or -1 for any.
// It returns the new configuration.
func (c *Client) Reconfig(
	ctx context.Context, joining, leaving, members []string, from int64,
) (string, zk.Stat, error) {
	var r struct {
		text string
		st   zk.Stat
	}
	// The protocol sends a missing list as null. An empty string means something
	// else.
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
