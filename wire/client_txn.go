// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// Op is one step of a Client's transaction. Make it with the functions below,
// which are those of zk.Op as far as the protocol allows. The zero Op is
// invalid. An Op is a plain value, and you may use it again.
type Op struct {
	op      zkproto.Opcode
	path    string
	data    []byte
	mode    zk.CreateMode
	ttl     time.Duration
	hasTTL  bool
	acl     []zk.ACL
	version int32
	next    int64
}

// OpCreate creates a znode. Data is copied; nil is stored as null. The default
// ACL is zk.OpenACL. zk.Parents is not part of the protocol.
func OpCreate(path string, data []byte, mode zk.CreateMode) Op {
	return Op{op: zkproto.OpCreate2, path: path, data: bytes.Clone(data), mode: mode, acl: zk.OpenACL()}
}

// OpSet replaces a znode's data if its version is the one given, or zk.AnyVersion.
func OpSet(path string, data []byte, version int32) Op {
	return Op{op: zkproto.OpSetData, path: path, data: bytes.Clone(data), version: version}
}

// OpDelete removes a znode without children if its version is the one given, or zk.AnyVersion.
func OpDelete(path string, version int32) Op {
	return Op{op: zkproto.OpDelete, path: path, version: version}
}

// OpCheck fails the transaction unless the znode exists with that version, or zk.AnyVersion.
func OpCheck(path string, version int32) Op {
	return Op{op: zkproto.OpCheck, path: path, version: version}
}

// OpAdvanceSequence is zk.OpAdvanceSequence. It is not part of ZooKeeper's
// protocol: Apache ZooKeeper and earlier releases refuse the whole transaction
// with ErrMarshalling.
func OpAdvanceSequence(path string, next int64) Op {
	return Op{op: zkproto.OpAdvanceSequence, path: path, next: next}
}

// WithACL gives a create its access control list.
func (o Op) WithACL(acl ...zk.ACL) Op {
	o.acl = slices.Clone(acl)
	return o
}

// WithTTL gives a create a time to live, in whole milliseconds from 1 to
// 2^40-1. It works only with zk.Persistent and zk.Sequential.
func (o Op) WithTTL(d time.Duration) Op {
	o.ttl, o.hasTTL = d, true
	return o
}

// Path returns the path that the step is about.
func (o Op) Path() string { return o.path }

// name returns what errors call the step.
func (o *Op) name() string {
	switch o.op {
	case zkproto.OpCreate2:
		return "create"
	case zkproto.OpSetData:
		return "set"
	case zkproto.OpDelete:
		return "delete"
	case zkproto.OpCheck:
		return "check"
	case zkproto.OpAdvanceSequence:
		return "advance sequence"
	}
	return "op"
}

// create returns the opcode and the flags of a create.
func (o *Op) create() (zkproto.Opcode, int32, error) {
	if o.hasTTL {
		switch o.mode {
		case zk.Persistent:
			return zkproto.OpCreateTTL, zkproto.FlagPersistentTTL, nil
		case zk.Sequential:
			return zkproto.OpCreateTTL, zkproto.FlagPersistentSequentialTTL, nil
		}
		return 0, 0, errors.New("a time to live goes with persistent znodes only")
	}
	switch o.mode {
	case zk.Persistent:
		return zkproto.OpCreate2, zkproto.FlagPersistent, nil
	case zk.Ephemeral:
		return zkproto.OpCreate2, zkproto.FlagEphemeral, nil
	case zk.Sequential:
		return zkproto.OpCreate2, zkproto.FlagSequential, nil
	case zk.Ephemeral | zk.Sequential:
		return zkproto.OpCreate2, zkproto.FlagEphemeralSequential, nil
	case zk.Container:
		return zkproto.OpCreateContainer, zkproto.FlagContainer, nil
	}
	return 0, 0, errors.New("the protocol has no mode " + o.mode.String())
}

// prepare checks a step and returns its opcode, its body and roughly its size.
func (c *Client) prepare(o *Op) (zkproto.Opcode, func([]byte) []byte, int, error) {
	path := o.path
	if o.op == zkproto.OpCreate2 && o.mode&zk.Sequential != 0 {
		path += "0" // the path may end in a slash, because the server appends a number (DM-9)
	}
	if err := validPath(path); err != nil {
		return 0, nil, 0, err
	}
	full, size := c.full(o.path), 32+len(c.chroot)+len(o.path)+len(o.data)
	switch o.op {
	case zkproto.OpCreate2:
		op, flags, err := o.create()
		if err != nil {
			return 0, nil, 0, err
		}
		if op == zkproto.OpCreate2 && c.cfg.Legacy {
			op = zkproto.OpCreate
		}
		for _, a := range o.acl {
			size += 12 + len(a.Scheme) + len(a.ID)
		}
		r := zkproto.CreateRequest{Path: full, Data: o.data, ACL: o.acl, Flags: flags, TTL: o.ttl.Milliseconds()}
		return op, func(b []byte) []byte { return r.Append(b, op) }, size, nil
	case zkproto.OpSetData:
		return o.op, func(b []byte) []byte {
			return zkproto.AppendInt(zkproto.AppendBuffer(zkproto.AppendString(b, full), o.data), o.version)
		}, size, nil
	case zkproto.OpDelete, zkproto.OpCheck:
		return o.op, func(b []byte) []byte {
			return zkproto.AppendInt(zkproto.AppendString(b, full), o.version)
		}, size, nil
	case zkproto.OpAdvanceSequence:
		return o.op, func(b []byte) []byte {
			return zkproto.AppendLong(zkproto.AppendString(b, full), o.next)
		}, size, nil
	}
	return 0, nil, 0, errors.New("a zero Op")
}

// result decodes the result of a step that has succeeded.
func (c *Client) result(d *zkproto.Decoder, op zkproto.Opcode) (r zk.Result) {
	switch op {
	case zkproto.OpCreate:
		r.Path = c.local(d.Text())
	case zkproto.OpCreate2, zkproto.OpCreateContainer, zkproto.OpCreateTTL:
		r.Path = c.local(d.Text())
		r.Stat = d.Stat()
	case zkproto.OpSetData:
		r.Stat = d.Stat()
	}
	return r
}

// Do performs a single step.
func (c *Client) Do(ctx context.Context, op Op) (zk.Result, error) {
	if op.op == zkproto.OpCheck || op.op == zkproto.OpAdvanceSequence { // these exist only in a transaction
		results, err := c.Txn(ctx, op)
		if err != nil {
			return zk.Result{}, err
		}
		return results[0], nil
	}
	code, body, size, err := c.prepare(&op)
	if err != nil {
		return zk.Result{}, &zk.Error{Op: op.name(), Path: op.path, Code: zk.ErrBadArguments, Err: err}
	}
	var r zk.Result
	err = c.do(ctx, clientRequest{
		op: code, name: op.name(), path: op.path, size: size, body: body, decode: func(d *zkproto.Decoder) {
			r = c.result(d, code)
		},
	})
	if err != nil {
		return zk.Result{}, err
	}
	if r.Path == "" {
		r.Path = op.path
	}
	return r, nil
}

// Create creates a znode with the ACL zk.OpenACL, and returns it. Its path
// includes the sequence number, if you asked for one. Data is copied, and nil
// is stored as null. With ClientConfig.Legacy the Stat is zero. For another
// ACL, or a time to live, use OpCreate and Do. Errors: ErrNodeExists, ErrNoNode
// (parent), ErrNoChildrenForEphemerals, ErrNoAuth, ErrQuotaExceeded,
// ErrTooLarge, ErrBadArguments, and those of every write: ErrUnavailable with
// MaybeApplied, ErrSessionExpired, ErrClosed.
func (c *Client) Create(ctx context.Context, path string, data []byte, mode zk.CreateMode) (zk.Znode, error) {
	r, err := c.Do(ctx, OpCreate(path, data, mode))
	if err != nil {
		return zk.Znode{}, err
	}
	return zk.Znode{Path: r.Path, Data: string(data), Stat: r.Stat}, nil
}

// Set replaces a znode's data if its version is the one given, or
// zk.AnyVersion. Errors: ErrNoNode, ErrBadVersion, ErrNoAuth, ErrQuotaExceeded,
// ErrTooLarge, and those of every write.
func (c *Client) Set(ctx context.Context, path string, data []byte, version int32) (zk.Stat, error) {
	r, err := c.Do(ctx, OpSet(path, data, version))
	return r.Stat, err
}

// Delete removes a znode without children if its version is the one given, or
// zk.AnyVersion. Errors: ErrNoNode, ErrNotEmpty, ErrBadVersion, ErrNoAuth, and
// those of every write.
func (c *Client) Delete(ctx context.Context, path string, version int32) error {
	_, err := c.Do(ctx, OpDelete(path, version))
	return err
}

// clientStep is one result of a multi.
type clientStep struct {
	zk.Result
	code zk.Code
}

// steps reads the results of a multi (section 5 of docs/internals/spec/wire-protocol.md).
func (c *Client) steps(d *zkproto.Decoder, want int) (steps []clientStep) {
	for {
		var h zkproto.MultiHeader
		h.Decode(d)
		if d.Err() != nil || h.Done != (len(steps) == want) {
			d.Fail()
			return nil
		}
		if h.Done {
			return steps
		}
		var s clientStep
		if h.Op == zkproto.OpError {
			s.code = zk.Code(d.Int())
		} else {
			s.Result = c.result(d, h.Op)
		}
		steps = append(steps, s)
	}
}

// Txn performs all steps or none, under one zxid. If a step fails,
// errors.AsType finds a *zk.TxnError. A transaction may have no steps.
func (c *Client) Txn(ctx context.Context, ops ...Op) ([]zk.Result, error) {
	q := clientRequest{op: zkproto.OpMulti, name: "txn"}
	bodies := make([]func([]byte) []byte, len(ops))
	codes := make([]zkproto.Opcode, len(ops))
	for i := range ops {
		code, body, size, err := c.prepare(&ops[i])
		if err != nil {
			return nil, &zk.Error{Op: "txn", Path: ops[i].path, Code: zk.ErrBadArguments, Err: err}
		}
		if !c.supportsOpcode(code) {
			return nil, &zk.Error{Op: "txn", Path: ops[i].path, Code: zk.ErrUnimplemented, Err: errLegacy}
		}
		bodies[i], codes[i] = body, code
		q.size += size
	}
	q.body = func(b []byte) []byte {
		for i, body := range bodies {
			b = body(zkproto.MultiHeader{Op: codes[i], Code: -1}.Append(b))
		}
		return zkproto.MultiEnd.Append(b)
	}
	var steps []clientStep
	var why *zkproto.Refusal
	q.decode = func(d *zkproto.Decoder) {
		steps = c.steps(d, len(ops))
		why = zkproto.FindRefusal(d.Rest())
	}
	if err := c.do(ctx, q); err != nil {
		return nil, err
	}
	results := make([]zk.Result, len(ops))
	for i := range steps {
		if steps[i].code != 0 {
			return nil, txnError(ops, steps, why)
		}
		results[i] = steps[i].Result
		if results[i].Path == "" {
			results[i].Path = ops[i].path
		}
	}
	return results, nil
}

// txnError returns the error of a failed transaction. The step that failed is
// the first whose code is not 0 (DM-58).
func txnError(ops []Op, steps []clientStep, why *zkproto.Refusal) error {
	e := &zk.Error{Op: "txn"}
	t := &zk.TxnError{Steps: make([]error, len(ops))}
	for i := range steps {
		code := steps[i].code
		if code == 0 || code == zk.ErrInconsistent || e.Code != 0 {
			t.Steps[i] = zk.ErrRolledBack
			continue
		}
		step := refusedError(ops[i].name(), ops[i].path, code, why)
		e.Path, e.Code, t.Index, t.Steps[i] = step.Path, step.Code, i, step
	}
	if e.Code == 0 { // the server has blamed no step, so blame the first
		e.Code, t.Steps[0] = zk.ErrInconsistent, zk.ErrInconsistent
	}
	e.Err = t
	return e
}

// MultiRead answers all requests from one state, each by itself.
func (c *Client) MultiRead(ctx context.Context, reads ...zk.ReadRequest) ([]zk.ReadResult, error) {
	q := clientRequest{op: zkproto.OpMultiRead, name: "multi read", read: true}
	reads = slices.Clone(reads)
	for _, r := range reads {
		if err := validPath(r.Path); err != nil {
			return nil, &zk.Error{Op: q.name, Path: r.Path, Code: zk.ErrBadArguments, Err: err}
		}
		q.size += 16 + len(c.chroot) + len(r.Path)
	}
	q.body = func(b []byte) []byte {
		for _, r := range reads {
			op := zkproto.OpGetData
			if r.Children {
				op = zkproto.OpGetChildren
			}
			b = zkproto.MultiHeader{Op: op, Code: -1}.Append(b)
			b = zkproto.AppendBool(zkproto.AppendString(b, c.full(r.Path)), false)
		}
		return zkproto.MultiEnd.Append(b)
	}
	var results []zk.ReadResult
	q.decode = func(d *zkproto.Decoder) { results = readResults(d, len(reads)) }
	if err := c.do(ctx, q); err != nil {
		return nil, err
	}
	return results, nil
}

// readResults reads the results of a multiRead.
func readResults(d *zkproto.Decoder, want int) (results []zk.ReadResult) {
	for {
		var h zkproto.MultiHeader
		h.Decode(d)
		if d.Err() != nil || h.Done != (len(results) == want) {
			d.Fail()
			return nil
		}
		if h.Done {
			d.Uncounted(results)
			return results
		}
		var r zk.ReadResult
		switch h.Op {
		case zkproto.OpError:
			r.Code = zk.Code(d.Int())
		case zkproto.OpGetData:
			r.Data, r.Stat = bytes.Clone(d.Buffer()), d.Stat()
		case zkproto.OpGetChildren:
			r.Names = d.Texts()
			slices.Sort(r.Names)
		default:
			d.Fail()
		}
		results = append(results, r)
	}
}
