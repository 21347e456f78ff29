// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"sync"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// source returns what the process of m gives to its recipes. That is m, or with
// -recipes.clients a client that knows only m, and is closed when m stops.
func source(ctx context.Context, m *zk.Member) zk.SessionSource {
	all, ok := ctx.Value(sourcesKey{}).(*sources)
	if !ok {
		return m
	}
	src, _ := all.byMember.LoadOrStore(m, &memberClient{sources: all, member: m, turn: make(chan struct{}, 1)})
	return src.(*memberClient)
}

type sourcesKey struct{}

// sources has the clients that source returns in one bubble.
type sources struct {
	cluster  *zktest.Cluster
	byMember sync.Map
	life     context.Context // of the test
	running  sync.WaitGroup
}

// withSources returns a context in which source returns clients.
func withSources(t *testing.T, ctx context.Context, c *zktest.Cluster) context.Context {
	life, end := context.WithCancel(context.Background())
	all := &sources{cluster: c, life: life}
	t.Cleanup(func() {
		end()
		all.running.Wait()
	})
	return context.WithValue(ctx, sourcesKey{}, all)
}

// memberClient connects when it is first asked for a session, because a test may
// make a recipe while the member is partitioned.
type memberClient struct {
	*sources
	member *zk.Member

	turn   chan struct{} // guards the field below
	remote *zk.Remote
}

func (mc *memberClient) Session(ctx context.Context) (*zk.Session, error) {
	select {
	case mc.turn <- struct{}{}:
	default:
		select {
		case mc.turn <- struct{}{}:
		case <-ctx.Done():
			return nil, &zk.Error{Op: "session", Code: zk.ErrUnavailable, Err: context.Cause(ctx)}
		}
	}
	var err error
	if mc.remote == nil {
		mc.remote, err = mc.open(ctx)
	}
	r := mc.remote
	<-mc.turn
	if err != nil {
		return nil, err
	}
	return r.Session(ctx)
}

func (mc *memberClient) open(ctx context.Context) (*zk.Remote, error) {
	life, end := context.WithCancel(mc.life)
	go func() {
		defer end()
		select {
		case <-mc.member.Done():
		case <-life.Done():
		}
	}()
	opening, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(life, cancel)()
	r, err := clientOf(opening, mc.cluster, mc.member)
	if err != nil {
		if life.Err() != nil {
			err = &zk.Error{Op: "session", Code: zk.ErrClosed}
		}
		end()
		return nil, err
	}
	mc.running.Go(func() {
		<-life.Done()
		r.Close()
	})
	return r, nil
}
