// SPDX-License-Identifier: Apache-2.0

package jobs

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/zk/zk/internal/test/testproc"
)

// startNATS starts a cluster that flushes every write, as zk does.
func startNATS(tb testing.TB) []system {
	tb.Helper()
	var routes []*url.URL
	for range servers {
		routes = append(routes, &url.URL{Scheme: "nats", Host: testproc.FreeAddr(tb)})
	}
	var conns []jetstream.JetStream
	for i, route := range routes {
		port, err := strconv.Atoi(route.Port())
		check(tb, err)
		s, err := server.NewServer(&server.Options{
			ServerName: fmt.Sprint("n", i), Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true, NoLog: true,
			JetStream: true, StoreDir: tb.TempDir(), SyncAlways: true,
			Routes: routes, Cluster: server.ClusterOpts{Name: "bench", Host: route.Hostname(), Port: port},
		})
		check(tb, err)
		s.Start()
		tb.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
		if !s.ReadyForConnections(time.Minute) {
			tb.Fatal("NATS does not start")
		}
		nc, err := nats.Connect(s.ClientURL())
		check(tb, err)
		tb.Cleanup(nc.Close)
		js, err := jetstream.New(nc)
		check(tb, err)
		conns = append(conns, js)
	}
	var last *natsQueue
	open := func(tb testing.TB, name string) *natsQueue {
		if last != nil { // an idle stream still sends heartbeats
			check(tb, conns[0].DeleteStream(tb.Context(), last.name))
		}
		last = &natsQueue{name: name, conns: conns}
		err := last.create(tb.Context())
		for began := time.Now(); err != nil && time.Since(began) < time.Minute; err = last.create(tb.Context()) {
			<-time.After(200 * time.Millisecond) // the cluster is still electing its leader
		}
		check(tb, err)
		return last
	}
	return []system{
		{"NATS", func(tb testing.TB, name string) queue { return open(tb, name) }},
		{"NATS, prefetching", func(tb testing.TB, name string) queue { return natsPrefetcher{open(tb, name)} }},
	}
}

// natsQueue has workers that fetch one job at a time, and wait until its
// acknowledgement is confirmed, as zk's do.
type natsQueue struct {
	name      string
	conns     []jetstream.JetStream
	consumers [servers]jetstream.Consumer
	options   options
}

// with sets the options. There can be only one order key, which is a consumer
// that has at most one unacknowledged job.
func (q *natsQueue) with(tb testing.TB, o options) queue {
	q.options = o
	check(tb, q.create(tb.Context()))
	return q
}

func (q *natsQueue) create(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	_, err := q.conns[0].CreateOrUpdateStream(ctx, jetstream.StreamConfig{
		Name: q.name, Subjects: []string{q.name}, Replicas: servers, Retention: jetstream.WorkQueuePolicy,
		MaxMsgs: int64(q.options.maxItems), Discard: jetstream.DiscardNew,
	})
	for i := 0; i < servers && err == nil; i++ {
		q.consumers[i], err = q.conns[i].CreateOrUpdateConsumer(ctx, q.name, jetstream.ConsumerConfig{
			Durable: "workers", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: q.options.orderKeys,
		})
	}
	return err
}

// put tries again every 100 ms while the stream is full, because a producer of
// NATS cannot wait for room.
func (q *natsQueue) put(ctx context.Context, at int, job string) error {
	for {
		_, err := q.conns[at].Publish(ctx, q.name, []byte(job))
		if e, ok := errors.AsType[*jetstream.APIError](err); !ok || e.Description != server.ErrMaxMsgs.Error() {
			return err
		}
		<-time.After(100 * time.Millisecond)
	}
}

func (q *natsQueue) putAll(ctx context.Context, at int, jobs []string) error {
	var sent []jetstream.PubAckFuture
	for _, job := range jobs {
		f, err := q.conns[at].PublishAsync(q.name, []byte(job))
		if err != nil {
			return err
		}
		sent = append(sent, f)
	}
	for _, f := range sent {
		select {
		case <-f.Ok():
		case err := <-f.Err():
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (q *natsQueue) work(ctx context.Context, at, n int, do func(string)) error {
	var all sync.WaitGroup
	for range n {
		all.Go(func() {
			for ctx.Err() == nil {
				if m, err := q.consumers[at].Next(jetstream.FetchMaxWait(500 * time.Millisecond)); err == nil {
					do(string(m.Data()))
					m.DoubleAck(ctx)
				}
			}
		})
	}
	all.Wait()
	return ctx.Err()
}

// natsPrefetcher is how NATS is fastest: it fetches hundreds of jobs ahead, and
// does not wait for acknowledgements. Jobs that do nothing need only one worker
// on each connection.
type natsPrefetcher struct{ *natsQueue }

func (q natsPrefetcher) work(ctx context.Context, at, _ int, do func(string)) error {
	running, err := q.consumers[at].Consume(func(m jetstream.Msg) {
		do(string(m.Data()))
		m.Ack()
	})
	if err != nil {
		return err
	}
	<-ctx.Done()
	running.Stop()
	<-running.Closed()
	return ctx.Err()
}

// natsPool is natsPrefetcher for jobs that take time. Its workers share the buffer
// of their connection.
type natsPool struct{ natsPrefetcher }

func (q natsPool) work(ctx context.Context, at, n int, do func(string)) error {
	jobs := make(chan jetstream.Msg)
	running, err := q.consumers[at].Consume(func(m jetstream.Msg) {
		select {
		case jobs <- m:
		case <-ctx.Done():
		}
	})
	if err != nil {
		return err
	}
	var all sync.WaitGroup
	for range n {
		all.Go(func() {
			for {
				select {
				case m := <-jobs:
					do(string(m.Data()))
					m.Ack()
				case <-ctx.Done():
					return
				}
			}
		})
	}
	all.Wait()
	running.Stop()
	<-running.Closed()
	return ctx.Err()
}
