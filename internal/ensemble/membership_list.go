// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/codec"
)

// statusTimeout bounds the calls that ask another member for its status or for
// lags.
const statusTimeout = time.Second

// List returns the members of the ensemble. It asks each member for its status,
// and includes the status of those that answer within statusTimeout.
func (m *Membership) List(ctx context.Context) ([]MemberInfo, error) {
	var due state.Zxid
	if l := m.node.leadership.Load(); l != nil {
		due = l.overtaken.load()
	}
	list, err := m.fetchAll(ctx)
	if len(list) == 0 {
		return list, err
	}
	newest := slices.MaxFunc(list, func(a, b MemberInfo) int { return cmp.Compare(a.Applied, b.Applied) })
	q := lagRequest{newest: newest.Applied}
	for _, info := range list {
		q.applied = append(q.applied, info.Applied)
	}
	for i, lag := range m.countLags(ctx, newest.ID, q) {
		if info := &list[i]; info.LastSeen.IsZero() {
			info.ShutDown = !info.Voter && m.health.roster.get(info.ID).departed != nil
		} else {
			info.Lag, info.Behind = lag, info.Behind || info.Applied < due
		}
	}
	return list, nil
}

func (m *Membership) fetchAll(ctx context.Context) ([]MemberInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	servers, poll := m.node.servers(), m.health.pollBodies()
	list := make([]MemberInfo, len(servers))
	var all sync.WaitGroup
	for i, s := range servers {
		id := string(s.ID)
		list[i] = MemberInfo{
			Peer: Peer{ID: id, Addr: m.peers.addrOf(ctx, id), Voter: hasVote(s)},
			Role: RoleUnknown, Client: m.node.record(id).Client,
		}
		all.Add(1)
		if !m.node.life.Spawn(func() { m.fetchStatus(ctx, &list[i], poll); all.Done() }) {
			return nil, m.node.life.Running("members")
		}
	}
	all.Wait()
	return list, nil
}

func (m *Membership) fetchStatus(ctx context.Context, info *MemberInfo, poll pollBody) {
	r, err := codec.NewReader(m.appendStatus(nil)), error(nil)
	if info.ID != m.node.cfg.ID {
		r, err = m.peers.call(ctx, info.ID, kindStatus, nil)
	}
	s := readMemberStatus(&r)
	if err != nil || r.Done() != nil {
		return
	}
	info.Role, info.Applied, info.LastSeen = s.role, s.applied, time.Now()
	if stats, err := m.fetchStats(ctx, info.ID, poll); err == nil {
		info.Zone, info.Behind = stats.zone, !stats.works()
	}
}

// fetchStats sends a health poll to a member. It does not record the answer in
// the roster, so that listing the members has no effect on the leader's
// decisions.
func (m *Membership) fetchStats(ctx context.Context, id string, poll pollBody) (serverStats, error) {
	if id == m.node.cfg.ID {
		return m.health.own(), nil
	}
	return readStats(m.peers.call(ctx, id, kindHealth, poll(id, m.health.expectedList(id).digest)))
}

func (m *Membership) appendStatus(b []byte) []byte {
	info := m.roles.Role()
	return appendMemberStatus(b, memberStatus{role: info.Role, term: info.Term, applied: m.node.zxid()})
}

// memberStatus is the response to kindStatus.
type memberStatus struct {
	role    Role
	term    uint64
	applied state.Zxid
}

func appendMemberStatus(b []byte, s memberStatus) []byte {
	return codec.AppendVarint(codec.AppendUvarint(codec.AppendByte(b, byte(s.role)), s.term), int64(s.applied))
}

func readMemberStatus(r *codec.Reader) memberStatus {
	return memberStatus{role: Role(r.Byte()), term: r.Uvarint(), applied: state.Zxid(r.Varint())}
}
