// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
)

// The calls between members, besides raft's. Each is idempotent. A member
// responds to a kind that it does not know with ErrUnimplemented.
const (
	kindHello      = 1  // am I a member, and have you an ensemble?
	kindForward    = 2  // a batch, to the leader
	kindHeartbeat  = 3  // live sessions, to the leader
	kindReadIndex  = 4  // the committed zxid, from the leader
	kindTerm       = 5  // your term, for a read index
	kindLeaderDown = 6  // is the leader gone, silent or degraded for you too?
	kindAdmin      = 7  // a membership change, to the leader
	kindStatus     = 8  // your role and your zxid
	kindHealth     = 9  // your serverStats
	kindBootstrap  = 10 // your bootstrap.Status
	kindRegressed  = 11 // you have lost acknowledged entries
	kindReach      = 12 // your round trips to these members; only to or from an earlier release
	kindGoodbye    = 13 // this member is shutting down
	kindCheckDisk  = 14 // write something, for the leader
	kindRenew      = 15 // kindHeartbeat, whose response also says what the sender has to apply
	// 16 is retired: earlier releases ask for padding with it, and can do without.
	kindArrival     = 17 // are bytes of my batch coming in, and slowly?
	kindProbe       = 18 // your rank, and as much padding as this request has
	kindRenewInTerm = 19 // kindRenew, with the sender's term: see witness
	kindJobs        = 20 // do your workers still need the quorum?
	kindLag         = 21 // how many requests lie between these zxids?

	kindSpace = 32 // the voters' budget of space, and your own

	kindSurvivor = 48 // what you have, for a recovery
	kindPromise  = 49 // enter this generation
	kindRecover  = 50 // a recovery, to the survivor with the newest log
)

// The first byte of every response.
const (
	responseOK        byte = 0
	responseNotLeader byte = 1
	responseError     byte = 2 // a code and a text follow
)

// refusalCauses are why a handshake is refused. A cause travels as its index.
var refusalCauses = []error{0: state.ErrNotMember, 1: state.ErrWiped, 2: state.ErrClusterMismatch}

// maxErrorText bounds the text of an error in a response, which may quote an
// address of any length.
const maxErrorText = 64 << 10

// retryEvery is the pause of a loop that waits for another member to be ready.
const retryEvery = 10 * time.Millisecond

var (
	errNotLeader = errors.New("not the leader")
	errNoLeader  = errors.New("no leader is known")
)

// response encodes an error, or else a body.
func response(err error, body []byte) []byte {
	switch {
	case err == nil:
		return append([]byte{responseOK}, body...)
	case errors.Is(err, errNotLeader):
		return []byte{responseNotLeader}
	}
	b := codec.AppendVarint([]byte{responseError}, int64(state.CodeOf(err)))
	text := err.Error()
	return codec.AppendString(b, text[:min(len(text), maxErrorText)])
}

// remoteError is an error as it travels between members.
type remoteError struct {
	code state.Code
	text string
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.code }

func readResponse(b []byte) (codec.Reader, error) {
	r := codec.NewReader(b)
	switch r.Byte() {
	case responseOK:
		return r, r.Err()
	case responseNotLeader:
		return r, errNotLeader
	}
	e := &remoteError{state.Code(r.Int32()), r.String()}
	if err := r.Done(); err != nil {
		return r, fmt.Errorf("%w: answer: %w", state.ErrMarshalling, err)
	}
	return r, e
}

// call calls another member.
func (p *peers) call(ctx context.Context, id string, kind byte, body []byte) (codec.Reader, error) {
	b, err := p.net.Call(ctx, id, kind, body)
	if errors.Is(err, raftnet.ErrTooLarge) { // another attempt does not help
		err = fmt.Errorf("%w: %w", state.ErrTooLarge, err)
	}
	if err != nil {
		return codec.Reader{}, err
	}
	return readResponse(b)
}

// linkAllowance returns how long a call may take on the link to a member that this one
// leads. That is several round trips, because it may have to dial.
func (p *peers) linkAllowance(id string) time.Duration {
	heard := p.net.Heard(id)
	if heard.IsZero() || time.Since(heard) > p.node.cfg.Heartbeat+p.net.RoundTrip(id) {
		return 0
	}
	return 4 * p.net.RoundTrip(id)
}

// callLeader calls the leader, if one is known and it is not this member.
func (p *peers) callLeader(ctx context.Context, kind byte, body []byte) (codec.Reader, error) {
	switch id := p.node.leader(); id {
	case "":
		return codec.Reader{}, errNoLeader
	case p.node.cfg.ID:
		return codec.Reader{}, errNotLeader
	default:
		return p.call(ctx, id, kind, body)
	}
}

// nextLeader returns a leader that raft does not know yet, because it is waiting
// for the disk to store that leader's term or a vote. Otherwise it is "". Leases
// need no disk, so they must not wait for that.
func (p *peers) nextLeader() string {
	n := p.node
	if n.store.Writing() == 0 {
		return ""
	}
	id, _, term := p.net.Leader()
	if stored := n.store.Term(); term > stored || term == stored && n.leader() == "" {
		return id
	}
	return ""
}

// Nonce returns a random number that ties a response to its request.
func Nonce() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return binary.BigEndian.Uint64(b[:])
}

// gather asks several members or addresses at once, and waits for all of them.
func gather[T any](ids []string, ask func(id string) (T, error)) (answers map[string]T, failures map[string]error) {
	var mu sync.Mutex
	var all sync.WaitGroup
	answers, failures = map[string]T{}, map[string]error{}
	for _, id := range ids {
		all.Go(func() {
			answer, err := ask(id)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				answers[id] = answer
			} else {
				failures[id] = err
			}
		})
	}
	all.Wait()
	return answers, failures
}
