// SPDX-License-Identifier: Apache-2.0

package member

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

type listener struct{ Host }

func (l listener) Addr() net.Addr { return &net.UnixAddr{Net: "memory", Name: l.Host.Addr()} }

// Serve opens the member's port for clients.
func (m Member) Serve(port Host) (stop func()) {
	s := &wire.Server{Member: m.c.Member(0), Logger: slog.New(slog.DiscardHandler)}
	go s.Serve(listener{port})
	return func() { s.Close() }
}

// CheckClient checks that a Go client can read, write, watch and run recipes. The
// function reset must break the client's connection.
func CheckClient(t *testing.T, host Host, servers []string, reset func()) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	check := func(what string, err error, want string, got ...any) {
		t.Helper()
		if text := fmt.Sprint(got); err != nil || text != "["+want+"]" {
			t.Fatalf("%s: %s, %v; want [%s]", what, text, err, want)
		}
	}
	r, err := wire.Open(ctx, wire.ClientConfig{Servers: servers, ServersOnly: true, Dial: host.Dial})
	check("open", err, "")
	defer r.Close()
	s, err := r.Session(ctx)
	check("session", err, "")

	const first, second = "/d/n-0000000000", "/d/n-0000000001"
	child := zk.OpCreate("/d/n-", nil, zk.Sequential)
	results, err := s.Txn(ctx, zk.OpCreate("/d", []byte("v"), zk.Persistent), child, child)
	check("txn", err, "3", len(results))
	check("sync", s.Sync(ctx), "")
	data, stat, err := s.GetString(ctx, "/d", zk.Linearizable)
	check("get", err, "v 1 2", data, stat.DataLength, stat.NumChildren)
	_, _, err = s.Get(ctx, "/absent")
	check("get of no znode", nil, zk.ErrNoNode.Error(), zk.CodeOf(err))
	_, exists, created, err := s.ExistsW(ctx, "/large")
	check("exists", err, "false", exists)
	names, _, err := s.Children(ctx, "/d")
	check("children", err, "[n-0000000000 n-0000000001]", names)
	acl, _, err := s.GetACL(ctx, "/d")
	check("acl", err, fmt.Sprint(zk.OpenACL()), acl)
	check("names", nil, "n-0000000001", last(t, s.ChildrenSeq(ctx, "/d", "")))
	check("sequential", nil, second, last(t, s.Sequential(ctx, "/d")).Path)
	z, _, err := s.Preceding(ctx, second, func(string) bool { return true })
	check("preceding", err, first, z.Path)
	check("view", s.View(ctx, func(v *zk.View) error {
		z, err := v.Get("/d")
		check("view's get", err, "v", string(z.Data))
		prev, _, err := v.Prev("/d", names[1])
		check("view's prev", err, names[0], prev)
		check("view's children", nil, names[1], last(t, v.Children("/d")))
		check("view's walk", nil, second, last(t, v.Walk("/d")).Path)
		return nil
	}), "")

	// A large value travels in parts.
	_, err = s.Create(ctx, "/large", make([]byte, 100_000), zk.Ephemeral)
	check("create", err, "")
	data, _, err = s.GetString(ctx, "/large")
	check("large get", err, "100000", len(data))
	next := func(events <-chan zk.Event) (ev zk.Event) {
		select {
		case ev = <-events:
		case <-ctx.Done():
		}
		return ev
	}
	check("one-shot watch", nil, zk.EventCreated.String(), next(created).Type)

	held, err := recipes.NewLock(r, "/lock").Acquire(ctx)
	check("lock", err, "")
	w, err := s.Watch(ctx, "/d", zk.WatchSubtree)
	check("watch", err, "")
	defer w.Close()
	reset()
	time.Sleep(2 * s.Timeout())
	check("lock after a move", nil, "true", held.Valid())
	check("delete", s.Delete(ctx, first, 0), "")
	ev := next(w.Events())
	check("watch after a move", nil, zk.EventDeleted.String()+" "+first, ev.Type, ev.Path)
	check("release", held.Release(ctx), "")

	q := recipes.NewQueue[string](r, "/queue")
	time.AfterFunc(time.Second, func() { q.Put(ctx, "job") })
	job, err := q.Take(ctx)
	check("take", err, "job", job)

	// Jobs that are claimed together share a token. Every tenth job fails once.
	const jobs = 200
	check("put all", q.PutAll(ctx, make([]string, jobs)...), "")
	working, stop := context.WithCancel(ctx)
	defer stop()
	fresh, done, tokens := 0, 0, map[zk.Token]bool{}
	retry := recipes.Retry[string]{Prefetch: 50, After: time.Millisecond}
	q.Work(working, 1, retry, func(_ context.Context, m *recipes.Message[string]) error {
		if tokens[m.Token()] = true; m.Attempt() == 1 {
			if fresh++; fresh%10 == 0 {
				return errors.New("down")
			}
		}
		if done++; done == jobs {
			stop()
		}
		return nil
	})
	check("prefetch", nil, "200 true", done, len(tokens) < jobs/2)
	check("close", r.Close(), "")
}

func last[T any](t *testing.T, all iter.Seq2[T, error]) (last T) {
	t.Helper()
	for v, err := range all {
		if err != nil {
			t.Fatal(err)
		}
		last = v
	}
	return last
}

// UseTenants makes every call that needs tenants, both on the member and through
// a Go client of its port, and returns the result of each call. It first checks
// that the queue works without tenants.
func (m Member) UseTenants(ctx context.Context, host Host, port string) (errs []error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	client, err := wire.Open(ctx, wire.ClientConfig{Servers: []string{port}, ServersOnly: true, Dial: host.Dial})
	if err != nil {
		return []error{err}
	}
	defer client.Close()
	for _, source := range []zk.SessionSource{m.c.Member(0), client} {
		q := recipes.NewQueue[string](source, "/tenants")
		_, plain := q.Stats(ctx)
		if err := errors.Join(plain, q.Put(ctx, "plain")); err != nil {
			return []error{err}
		}
		opt, tenant := recipes.EnqueueOptions{Tenant: "a"}, q.Tenant("a")
		_, enqueue := q.Enqueue(ctx, "job", opt)
		_, ops := q.EnqueueOps(ctx, "job", opt)
		_, prepare := q.PrepareEnqueue(ctx, "job", opt)
		_, stats := tenant.Stats(ctx)
		var jobs error
		for _, err := range tenant.Jobs(ctx, "") {
			jobs = errors.Join(jobs, err)
		}
		_, canceled := tenant.Cancel(ctx)
		errs = append(errs, enqueue, ops, prepare, stats, jobs, canceled, q.SetTenantLimit(ctx, 1),
			tenant.SetLimit(ctx, 1), tenant.SetPaused(ctx, true), tenant.Hold(ctx, time.Second))
	}
	return errs
}
