// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
)

// What members ask each other, besides raft. Every call may be made twice without harm.
const (
	kindHello     = iota + 1 // who are you, and have you state?
	kindForward              // a frame for the leader
	kindHeartbeat            // sessions that are alive, for the leader
	kindConfirm              // a confirm round, by the leader
	kindTerm                 // your term, for a confirm round
	kindWitness              // is the leader's process gone for you too?
	kindAdmin                // a membership change, for the leader
	kindStatus               // your role and how far you are
	kindCondition            // your condition, for the leader's survey
	kindFounder              // would you found an ensemble?
	kindForgot               // you have lost what you had acknowledged, says the leader
)

// The first byte of every answer.
const (
	answerOK byte = iota
	answerNotLeader
	answerError // a code and a text follow
)

var (
	errNotLeader = errors.New("not the leader")
	errNoLeader  = errors.New("no leader is known")
)

func answer(err error, body []byte) []byte {
	switch {
	case err == nil:
		return append([]byte{answerOK}, body...)
	case errors.Is(err, errNotLeader):
		return []byte{answerNotLeader}
	}
	b := codec.AppendVarint([]byte{answerError}, int64(state.CodeOf(err)))
	return codec.AppendString(b, err.Error())
}

// remoteError is an error in the words that another member hears.
type remoteError struct {
	code state.Code
	text string
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.code }

func readAnswer(b []byte) (codec.Reader, error) {
	r := codec.NewReader(b)
	switch r.Byte() {
	case answerOK:
		return r, r.Err()
	case answerNotLeader:
		return r, errNotLeader
	}
	e := &remoteError{state.Code(r.Int32()), r.String()}
	if err := r.Done(); err != nil {
		return r, fmt.Errorf("%w: answer: %w", state.ErrMarshalling, err)
	}
	return r, e
}

// ask calls another member.
func (e *Ensemble) ask(ctx context.Context, id string, kind byte, body []byte) (codec.Reader, error) {
	b, err := e.net.Call(ctx, id, kind, body)
	if err != nil {
		return codec.Reader{}, err
	}
	return readAnswer(b)
}

// askLeader calls the leader, if one is known and is not this member.
func (e *Ensemble) askLeader(ctx context.Context, kind byte, body []byte) (codec.Reader, error) {
	_, id := e.raft.LeaderWithID()
	switch string(id) {
	case "":
		return codec.Reader{}, errNoLeader
	case e.cfg.ID:
		return codec.Reader{}, errNotLeader
	}
	return e.ask(ctx, string(id), kind, body)
}

// whileLed has the leader asked for something that may take long, and gives up as soon as it is another one: who was asked may
// never answer.
func (e *Ensemble) whileLed(ctx context.Context, ask func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	asked, changed := e.RoleNow()
	answer := make(chan error, 1)
	if !e.Spawn(func() { answer <- ask(ctx) }) {
		return state.ErrClosed
	}
	for {
		select {
		case err := <-answer:
			return err
		case <-changed:
		}
		now, next := e.RoleNow()
		if changed = next; now.Leader != asked.Leader {
			cancel()
			<-answer
			return errNotLeader
		}
	}
}

// refused learns from a peer that has refused a stream that this member has no place in the ensemble any more. That a peer is
// of another ensemble says nothing about who is wrong: a member that has had a leader since it was opened stays where it is. One that still boots
// founds an ensemble or not, and is refused again later. Whoever asks at all addresses that it is shown may well meet another one.
func (e *Ensemble) refused(err *raftnet.RefusedError) {
	if c := refusalOf(err); c != 0 && !e.booting() && (c != state.ErrClusterMismatch || !e.led.Load() && e.cfg.Discover == nil) {
		e.fail(&Error{Op: "member", Code: c, Err: err})
	}
}

// refusalOf returns for which of the reasons that lie in the members a peer has refused a stream, 0 if for none of them.
func refusalOf(err error) state.Code {
	refused, ok := errors.AsType[*raftnet.RefusedError](err)
	if !ok {
		return 0
	}
	if c, ok := refused.Cause.(state.Code); ok { // the first release has words alone
		return c
	}
	for _, r := range [...]struct {
		code state.Code
		says string
	}{
		{state.ErrNotMember, state.ErrNotMember.Error()}, {state.ErrWiped, state.ErrWiped.Error()}, {state.ErrClusterMismatch, state.ErrClusterMismatch.Error()},
		{state.ErrWiped, "an earlier incarnation of"}, // so says the first release to whom runs on an older copy of its directory
	} {
		if strings.HasPrefix(refused.Reason, r.says) || strings.Contains(refused.Reason, ": "+r.says) {
			return r.code
		}
	}
	return 0
}

// handle answers what other members ask. It runs on the stream's goroutine.
func (e *Ensemble) handle(ctx context.Context, from raftnet.Identity, kind byte, req []byte) []byte {
	if kind != kindHello && (e.booting() || e.Running("") != nil) {
		return answer(state.ErrUnavailable, nil)
	}
	r := codec.NewReader(req)
	if kind != kindHello && kind != kindFounder && !e.belongs(from) && !joins(kind, r, from) {
		return answer(fmt.Errorf("%w: %q", state.ErrNotMember, from.ID), nil)
	}
	switch kind {
	case kindHello:
		err := e.admit(from) // the stream may be older than the removal
		if err == nil && e.outside(from) {
			err = fmt.Errorf("%w: %q", state.ErrNotMember, from.ID)
		}
		if errors.Is(err, state.ErrNotMember) {
			return answer(err, nil)
		}
		return answer(nil, codec.AppendBool(nil, e.cluster() != ""))
	case kindForward:
		return answer(e.forwarded(ctx, from, req), nil)
	case kindHeartbeat:
		ids := readSessionIDs(&r)
		l := e.lead.Load()
		switch {
		case r.Done() != nil:
			return answer(state.ErrMarshalling, nil)
		case l == nil:
			return answer(errNotLeader, nil)
		}
		refused, err := l.acknowledge(ctx, ids)
		return answer(err, appendSessionIDs(nil, refused))
	case kindConfirm:
		if !e.Leading() {
			return answer(errNotLeader, nil)
		}
		zxid, _, err := e.confirm(ctx)
		return answer(err, codec.AppendVarint(nil, int64(zxid)))
	case kindTerm:
		n := r.Uint64()
		if r.Done() != nil {
			return answer(state.ErrMarshalling, nil)
		}
		return answer(nil, codec.AppendUvarint(codec.AppendUint64(nil, n), e.store.Term()))
	case kindWitness:
		return e.witness(ctx, &r)
	case kindAdmin:
		return e.administered(ctx, from, &r)
	case kindStatus:
		return answer(nil, e.appendStatus(nil))
	case kindSpace:
		return e.answerSpace(from.ID, &r)
	case kindFounder:
		return e.asFounder(from.Addr)
	case kindForgot:
		e.fail(&Error{Op: "member", Code: state.ErrWiped, Err: olderCopy(e.cfg.ID)})
		return answer(nil, nil)
	case kindCondition:
		if from.ID == e.Role().Leader {
			e.hearLeader(&r)
		}
		return answer(nil, appendCondition(nil, e.condition()))
	}
	return answer(state.ErrUnimplemented, nil)
}

// joins reports whether a stranger asks to become a member itself.
func joins(kind byte, r codec.Reader, from raftnet.Identity) bool {
	return kind == kindAdmin && r.Byte() == adminJoin && state.ReadMember(&r).ID == from.ID
}

// forwarded takes a frame from another member. The frame's form is checked, its requests are not looked at.
func (e *Ensemble) forwarded(ctx context.Context, from raftnet.Identity, data []byte) error {
	l := e.lead.Load()
	if l == nil {
		return errNotLeader
	}
	if len(data) > state.MaxEntryBytes {
		return state.ErrMarshalling
	}
	fr, err := state.ReadFrame(data)
	if err != nil {
		return state.ErrMarshalling
	}
	if fr.Origin != from.ID || fr.Incarnation != from.Incarnation {
		return state.ErrNoAuth
	}
	l.passing.RLock()
	err = e.meant(from)
	var future raft.ApplyFuture
	if err == nil {
		future = l.append(data)
	}
	l.passing.RUnlock()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*resendAfter)
	defer cancel()
	return l.see(ctx, &fr, future)
}

// regressed tells a member, as its leader, that its log ends before what it had acknowledged: it must not vote any more. (One of
// the first release does not listen.)
func (e *Ensemble) regressed(id string, _ uint64) {
	e.Spawn(func() {
		e.log.Error("a member has lost what it had acknowledged", "member", id, "err", olderCopy(id))
		ctx, cancel := context.WithTimeout(e.life, 2*resendAfter)
		defer cancel()
		for attempt := 0; ; attempt++ {
			if _, err := e.ask(ctx, id, kindForgot, nil); err == nil || state.CodeOf(err) == state.ErrUnimplemented || !Pause(ctx, Backoff(attempt)) {
				return
			}
		}
	})
}

// toLeader hands a frame to whoever leads.
func (e *Ensemble) toLeader(ctx context.Context, f *flight) error {
	ctx, cancel := context.WithTimeout(ctx, 2*resendAfter)
	defer cancel()
	if l := e.lead.Load(); l != nil {
		return l.see(ctx, &f.Frame, l.append(f.data))
	}
	e.stats.Forwards.Add(1)
	_, err := e.askLeader(ctx, kindForward, f.data)
	return err
}

func (e *Ensemble) heartbeatTo(ctx context.Context, ids []state.SessionID) ([]state.SessionID, error) {
	r, err := e.askLeader(ctx, kindHeartbeat, appendSessionIDs(nil, ids))
	if err != nil {
		return nil, err
	}
	refused := readSessionIDs(&r)
	return refused, r.Done()
}

func (e *Ensemble) askConfirmed(ctx context.Context) (state.Zxid, error) {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	r, err := e.askLeader(ctx, kindConfirm, nil)
	if err != nil {
		return 0, err
	}
	z := state.Zxid(r.Varint())
	return z, r.Done()
}

func (e *Ensemble) askTerm(ctx context.Context, id string) (uint64, error) {
	n := Nonce()
	r, err := e.ask(ctx, id, kindTerm, codec.AppendUint64(nil, n))
	if err != nil {
		return 0, err
	}
	got, term := r.Uint64(), r.Uvarint()
	if err := r.Done(); err != nil || got != n {
		return 0, state.ErrMarshalling
	}
	return term, nil
}

func (e *Ensemble) appendStatus(b []byte) []byte {
	info := e.Role()
	b = codec.AppendByte(b, byte(info.Role))
	b = codec.AppendUvarint(b, info.Term)
	return codec.AppendVarint(b, int64(e.Applied()))
}

// Members lists the ensemble, with what each member answers within a second.
func (e *Ensemble) Members(ctx context.Context) ([]MemberInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	servers := e.configuration()
	list := make([]MemberInfo, len(servers))
	answered := make(chan struct{}, len(servers))
	for i, s := range servers {
		info := &list[i]
		info.Role = RoleUnknown
		info.Peer = Peer{ID: string(s.ID), Addr: e.AddrOf(ctx, string(s.ID)), Voter: isVoterSuffrage(s)}
		e.machine.Read(func(st *state.State) {
			if r := st.Member(info.ID); r != nil {
				info.Client = r.Client
			}
		})
		ask := func() {
			defer func() { answered <- struct{}{} }()
			b := []byte(nil)
			if info.ID == e.cfg.ID {
				b = e.appendStatus(b)
			} else if r, err := e.ask(ctx, info.ID, kindStatus, nil); err == nil {
				b = r.Rest()
			}
			r := codec.NewReader(b)
			role, _, applied := Role(r.Byte()), r.Uvarint(), state.Zxid(r.Varint())
			if r.Done() == nil {
				info.Role, info.Applied, info.LastSeen = role, applied, time.Now()
			}
		}
		if !e.Spawn(ask) {
			return nil, e.Running("members")
		}
	}
	for range servers {
		<-answered
	}
	return list, nil
}
