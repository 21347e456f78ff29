// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"errors"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// ErrorCodes says which codes ZooKeeper's clients get for a refusal. kazoo 2.8
// hangs on -120, -123, -124, -125 and -127, and node-zookeeper-client crashes.
// Java's client knows them, but a server cannot tell it from those two.
//
// If a client gets an older code instead, the log has the reason. Clients from
// Dial and Open always get the exact error: it follows the answer, where others
// do not look.
type ErrorCodes int

const (
	// ZooKeeperCodes answers as ZooKeeper does where that refuses too, such as with
	// -125 at a hard quota. A limit that only zk has is -8, which every client knows.
	ZooKeeperCodes ErrorCodes = iota

	// OldCodes sends only codes that every client knows. So kazoo survives a hard
	// quota, but Java's client throws no QuotaExceededException.
	OldCodes

	// ExactCodes is ZooKeeperCodes, but a full tree is -125 and a full queue or
	// session is -127. Choose it only if all clients know these codes.
	ExactCodes
)

// standIns maps each of ZooKeeper's codes that some clients do not know to one
// that all know (WP-29). ZooKeeper's other recent codes need none, because they
// answer only requests that those clients never send.
var standIns = map[zk.Code]zk.Code{
	zk.ErrEphemeralOnLocalSession: zk.ErrBadArguments,
	zk.ErrReconfigDisabled:        zk.ErrUnimplemented,
	zk.ErrAuthRequired:            zk.ErrAuthFailed,
	zk.ErrQuotaExceeded:           zk.ErrBadArguments,
	zk.ErrThrottled:               zk.ErrBadArguments,
}

// zooKeeperCode returns the nearest code that ZooKeeper 3.8 has, because its
// clients do not know zk's own codes (D25).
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

// visible returns the code that r's client gets in place of code.
func (r *request) visible(code zk.Code) zk.Code {
	ownLimit := code == zk.ErrNoSpace || code == zk.ErrThrottled || code == zk.ErrLimitReached
	code = zooKeeperCode(code)
	if standIn, ok := standIns[code]; ok && (r.codes == OldCodes || r.codes == ZooKeeperCodes && ownLimit) {
		return standIn
	}
	return code
}

// explain returns the exact error to append to the reply to r. It returns nil
// if the visible code is enough.
func (r *request) explain(err error) *zkproto.Refusal {
	code := zk.CodeOf(err)
	switch shown := r.visible(code); {
	case errors.Is(err, zk.ErrLimitReached):
		code = zk.ErrLimitReached
	case code == zk.ErrThrottled: // the code alone does not say which queue is full
	case shown == code, shown == zk.ErrSystem:
		// The code says it all, or this is an internal fault, whose cause may
		// name files of the host.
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

// appendRefusal appends the exact error to the reply to a request that has
// failed with err. Only our Client reads it. If other clients see a stand-in
// code, appendRefusal logs the reason.
func (c *conn) appendRefusal(b []byte, r *request, err error) []byte {
	if shown := r.visible(zk.CodeOf(err)); standIns[shown] != 0 {
		c.lastRecentCode.Store(int32(shown))
	}
	why := r.explain(err)
	if why == nil {
		return b
	}
	if r.visible(why.Code) != zooKeeperCode(why.Code) {
		c.srv.clientLog.warn(describeStandIn(r, why), c.addr)
	}
	return why.Append(b)
}
