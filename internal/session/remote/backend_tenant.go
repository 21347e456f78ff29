// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
)

// hasTenants reports whether the ensemble's format has tenants. Until a member
// has confirmed that it does, each call asks the session's member by means of a
// Sync with the given option.
func (s *Session) hasTenants(ctx context.Context, at session.Target, opt session.ReadOption) (has bool, err error) {
	if !s.tenants.Load() {
		err = s.Sync(ctx, at, opt)
	}
	return s.tenants.Load(), err
}

// RequireTenants implements session.Backend.
func (s *Session) RequireTenants(ctx context.Context, at session.Target) error {
	if has, err := s.hasTenants(ctx, at, session.Linearizable); has || err != nil {
		return err
	}
	return at.RejectTenants()
}

// ScanTenant implements session.Backend.
func (s *Session) ScanTenant(
	ctx context.Context, at session.Target, tenant, after string, buf []session.Node,
) (p session.Page[session.Node], err error) {
	p.Use(buf)
	call := func(q Request) (*Reply, error) {
		q.After = tenant + "/" + q.After
		return s.call(ctx, at, q, nil)
	}
	add := func(n *Node) bool { return p.Add(nodeOf(n)) }
	err = scan(at, Request{Kind: KindTenant, After: after}, call, p.Room, add)
	return p, err
}

// QueueFront implements session.Backend.
func (s *Session) QueueFront(ctx context.Context, at session.Target) (state.Front, error) {
	if has, err := s.hasTenants(ctx, at, 0); !has || err != nil {
		return state.Front{}, err
	}
	p, err := s.call(ctx, at, Request{Kind: KindFront}, nil)
	switch {
	case err != nil:
		return state.Front{}, err
	case len(p.Names) != 1:
		return state.Front{}, badReply(at)
	}
	return state.Front{Tenants: p.More, Next: p.Names[0], Since: p.N}, nil
}
