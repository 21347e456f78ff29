// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"errors"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// A code that a client does not know ends kazoo's thread, and the whole process
// of node-zookeeper-client. Neither can be told from Java's client by what it
// sends. So a refusal gets a code that all of them know, and the exact one
// follows the answer, where only Client looks for it (WP-29).

// standIns has the code that every client knows, for each of ZooKeeper's that
// some do not. The other recent codes only answer requests that such clients
// never send.
var standIns = map[zk.Code]zk.Code{
	zk.ErrEphemeralOnLocalSession: zk.ErrBadArguments,
	zk.ErrReconfigDisabled:        zk.ErrUnimplemented,
	zk.ErrAuthRequired:            zk.ErrAuthFailed,
	zk.ErrQuotaExceeded:           zk.ErrBadArguments,
	zk.ErrThrottled:               zk.ErrBadArguments,
}

// zooKeeperCode turns a code into one of ZooKeeper 3.8's (D25).
func zooKeeperCode(code zk.Code) zk.Code {
	switch {
	case code == zk.ErrTooLarge:
		return zk.ErrBadArguments
	case code == zk.ErrNoSpace:
		return zk.ErrQuotaExceeded
	case code == zk.ErrLimitReached:
		return zk.ErrThrottled
	case code <= -1000:
		return zk.ErrSystem
	}
	return code
}

// showsRecentClient reports whether only a client with all of ZooKeeper's codes
// sends such a request. Earlier releases of zkctl do when they copy a tree.
func (r *request) showsRecentClient() bool {
	steps, _ := r.body.([]zkproto.Opcode)
	return r.op == zkproto.OpMultiRead || slices.Contains(steps, zkproto.OpCreate2)
}

// visible returns what the answer to r has in place of code.
func (r *request) visible(code zk.Code) zk.Code {
	code = zooKeeperCode(code)
	if standIn, ok := standIns[code]; ok && !r.exactCodes {
		return standIn
	}
	return code
}

// explain returns what follows the answer to r, or nil if its code says all.
func (r *request) explain(err error) *zkproto.Refusal {
	code := zk.CodeOf(err)
	switch shown := r.visible(code); {
	case errors.Is(err, zk.ErrLimitReached):
		code = zk.ErrLimitReached
	case code == zk.ErrThrottled: // it does not say which queue is full
	case shown == code, shown == zk.ErrSystem: // the cause of a fault may name files of the host
		return nil
	}
	if t, ok := errors.AsType[*zk.TxnError](err); ok {
		err = t.Unwrap()
	}
	why := &zkproto.Refusal{Code: code}
	if e, ok := errors.AsType[*zk.Error](err); ok && e.Err != nil {
		why.Reason = e.Err.Error()
	}
	return why
}

// appendRefusal ends the answer to a request that has failed with err.
func (c *conn) appendRefusal(b []byte, r *request, err error) []byte {
	why := r.explain(err)
	if why == nil {
		return b
	}
	if r.visible(why.Code) != zooKeeperCode(why.Code) {
		c.srv.clientLog.warn(describeStandIn(r, why), c.addr)
	}
	return why.Append(b)
}
