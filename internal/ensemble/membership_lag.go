// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/codec"
)

// Lag returns the number of requests that this member still has to apply to
// reach the zxid given as committed.
func (m *Membership) Lag(ctx context.Context, committed state.Zxid) int64 {
	return m.countLags(ctx, m.node.leader(), lagRequest{committed, []state.Zxid{m.node.zxid()}})[0]
}

// countLags returns, for each zxid in q.applied, the number of requests between
// that zxid and q.newest. Subtracting the zxids would not work, because zxids
// jump whenever the leader changes. Only a member that has applied q.newest can
// count exactly. If this member has not applied it yet, countLags asks another
// member, whose ID is in the ahead argument.
func (m *Membership) countLags(ctx context.Context, ahead string, q lagRequest) []int64 {
	if m.node.zxid() < q.newest && ahead != "" && ahead != m.node.cfg.ID {
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		r, err := m.peers.call(ctx, ahead, kindLag, appendLagRequest(nil, q))
		if lags := readVarints[int64](&r); err == nil && r.Err() == nil && len(lags) == len(q.applied) {
			return lags
		}
	}
	return m.knownLags(q)
}

// knownLags is like countLags, but uses only this member's own state. It cannot
// count the requests that this member has not applied yet, so it estimates
// their number by subtracting zxids. The estimate is too high if the leader has
// changed in that range, but it never makes a lagging member look up to date.
func (m *Membership) knownLags(q lagRequest) []int64 {
	lags := make([]int64, len(q.applied))
	m.node.machine.ReadAny(func(st *state.State) {
		for i, applied := range q.applied {
			lags[i] = st.Requests(applied, q.newest) + int64(max(q.newest-max(st.Zxid, applied), 0))
		}
	})
	return lags
}

func (m *Membership) handleLag(r *codec.Reader) []byte {
	q := readLagRequest(r)
	if r.Err() != nil {
		return response(state.ErrMarshalling, nil)
	}
	return response(nil, appendVarints(nil, m.knownLags(q)))
}

// lagRequest is the body of a kindLag call, which asks how far members are
// behind. The response has one number for each zxid in the field applied: how
// many requests came after that zxid, up to and including the zxid in the field
// newest.
type lagRequest struct {
	newest  state.Zxid
	applied []state.Zxid
}

func appendLagRequest(b []byte, q lagRequest) []byte {
	return appendVarints(codec.AppendVarint(b, int64(q.newest)), q.applied)
}

func readLagRequest(r *codec.Reader) lagRequest {
	return lagRequest{newest: state.Zxid(r.Varint()), applied: readVarints[state.Zxid](r)}
}

func appendVarints[T ~int64](b []byte, list []T) []byte {
	b = codec.AppendUvarint(b, uint64(len(list)))
	for _, n := range list {
		b = codec.AppendVarint(b, int64(n))
	}
	return b
}

func readVarints[T ~int64](r *codec.Reader) (list []T) {
	for range r.Count(1) {
		list = append(list, T(r.Varint()))
	}
	return list
}
