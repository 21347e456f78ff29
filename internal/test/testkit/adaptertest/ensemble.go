// SPDX-License-Identifier: Apache-2.0

// Package adaptertest provides shared fixtures and checks for testing the
// adapters, which are in the directory integrations. The adapters' tests run in
// simulated time. The package is part of the root module, so that the tests in
// all of the adapters' modules can import it.
package adaptertest

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/zktest"
)

// Ensemble is a test cluster that stands in for a service with several
// instances. Depending on how [Run] has set it up, the instances are either the
// cluster's members or Go clients of those members. All instances use the
// credentials that [Auth] returns.
type Ensemble struct {
	*zktest.Cluster
	T   *testing.T
	Ctx context.Context

	clients bool
}

// Auth returns the credentials that all instances of an [Ensemble] use.
func Auth() []zk.Auth { return []zk.Auth{{Scheme: "digest", Cred: []byte("certs:secret")}} }

// Run calls fn in two subtests, each with a new [Ensemble] that has the given
// number of members. The ensemble's instances are members in the first subtest,
// and Go clients in the second.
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

// Instance returns an instance of the simulated service. If the ensemble's
// instances are members, it returns the member with the given index. Otherwise
// it returns a new client with the given name, which connects only to that
// member.
func (e *Ensemble) Instance(name string, member int) zk.SessionSource {
	if !e.clients {
		return e.Member(member)
	}
	client, err := e.Client(e.Ctx, name, member)
	testkit.Must(e.T, err)
	return client
}

// SessionOf returns the current session of an instance.
func (e *Ensemble) SessionOf(instance zk.SessionSource) *zk.Session {
	s, err := instance.Session(e.Ctx)
	testkit.Must(e.T, err)
	return s
}

// ExpireSessions expires the current session of each instance, one after the
// other.
func (e *Ensemble) ExpireSessions(instances ...zk.SessionSource) {
	for _, instance := range instances {
		testkit.Must(e.T, e.Expire(e.Ctx, e.SessionOf(instance)))
	}
}

// WantErr marks the test as failed unless err matches want, as reported by
// [errors.Is].
func WantErr(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: %v, want %v", what, err, want)
	}
}
