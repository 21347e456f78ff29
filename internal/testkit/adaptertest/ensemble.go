// SPDX-License-Identifier: Apache-2.0

// Package adaptertest has what the tests in integrations share. They run in
// simulated time. It is in the root module, so that all of them can import it.
package adaptertest

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testkit"
	"github.com/zk/zk/zktest"
)

// Ensemble is a cluster whose instances are either its members or its clients.
// All have the identity of Auth.
type Ensemble struct {
	*zktest.Cluster
	T   *testing.T
	Ctx context.Context

	clients bool
}

// Auth returns the identity of all instances.
func Auth() []zk.Auth { return []zk.Auth{{Scheme: "digest", Cred: []byte("certs:secret")}} }

// Run calls fn twice: with instances that are members, and that are clients.
func Run(t *testing.T, members int, fn func(e *Ensemble)) {
	t.Run("member", func(t *testing.T) { run(t, members, false, fn) })
	t.Run("client", func(t *testing.T) { run(t, members, true, fn) })
}

func run(t *testing.T, members int, clients bool, fn func(e *Ensemble)) {
	cfg := zktest.Config{Base: zk.Config{Auth: Auth(), Logger: slog.New(slog.DiscardHandler)}}
	zktest.Run(t, members, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		fn(&Ensemble{c, t, ctx, clients})
	})
}

// Instance returns a member, or a new client with that name which knows no other.
func (e *Ensemble) Instance(name string, member int) zk.SessionSource {
	if !e.clients {
		return e.Member(member)
	}
	client, err := e.Client(e.Ctx, name, member)
	testkit.Must(e.T, err)
	return client
}

// SessionOf returns the present session of an instance.
func (e *Ensemble) SessionOf(instance zk.SessionSource) *zk.Session {
	s, err := instance.Session(e.Ctx)
	testkit.Must(e.T, err)
	return s
}

// ExpireSessions ends the present session of each instance, one after the other.
func (e *Ensemble) ExpireSessions(instances ...zk.SessionSource) {
	for _, instance := range instances {
		testkit.Must(e.T, e.Expire(e.Ctx, e.SessionOf(instance)))
	}
}

// WantErr marks the test as failed unless err is want.
func WantErr(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: %v, want %v", what, err, want)
	}
}
