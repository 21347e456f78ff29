// SPDX-License-Identifier: Apache-2.0

package jobs

import (
	"context"
	"fmt"
	"log"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/recipes"
)

const idleWorkers, burstWrites, burstWriters = 8, 150_000, 60

// host is a process of BenchmarkIdle. It closes nothing, because it is killed.
type host struct {
	System, Dir string
	Addrs       []string
	Self        int
}

// startZK runs the tutorial's recipes.
func (h host) startZK(ctx context.Context) *zk.Member {
	m := must(zk.Open(ctx, zk.Config{Dir: h.Dir, Addr: h.Addrs[h.Self], Discover: discover.Names(strings.Join(h.Addrs, " "))}))
	exitOn(m.Ready(ctx))
	q := recipes.NewQueue[string](m, "/queue")
	retry := recipes.Retry[string]{Times: times, Failed: recipes.NewQueue[string](m, "/dead"), Timeout: time.Minute}
	cron := recipes.NewCron(m, "/cron", recipes.Daily((time.Now().UTC().Hour()+12)%24, 0)) // not due in this run
	go func() { exitOn(q.Work(ctx, idleWorkers, retry, finish)) }()
	go func() { exitOn(cron.Run(ctx, finish)) }()
	go func() { exitOn(recipes.NewElection(m, "/election").Run(ctx, []byte(m.ID()), hold)) }()
	go func() { exitOn(recipes.NewLock(m, fmt.Sprint("/lock", h.Self)).Do(ctx, hold)) }()
	must(recipes.NewValue[string](m, "/setting").Live(ctx))
	if h.Self == 0 { // a Key leaves a znode with a TTL, whose time the members must keep
		must(q.Enqueue(ctx, "job", recipes.EnqueueOptions{Key: "key"}))
	}
	return m
}

func finish[T any](context.Context, T) error { return nil }

func hold[T any](ctx context.Context, _ T) error {
	<-ctx.Done()
	return ctx.Err()
}

// writeBurst overwrites one znode, so that the log grows and the tree does not.
func writeBurst(ctx context.Context, m *zk.Member) {
	s, data := must(m.Session(ctx)), make([]byte, 1000)
	must(s.Txn(ctx, zk.OpCreate("/burst", nil, zk.Persistent)))
	var all sync.WaitGroup
	for range burstWriters {
		all.Go(func() {
			for range burstWrites / burstWriters {
				must(s.Set(ctx, "/burst", data, zk.AnyVersion))
			}
		})
	}
	all.Wait()
}

// startRaft runs hashicorp/raft with its defaults, and nothing on top.
func (h host) startRaft() {
	cfg := raft.DefaultConfig()
	cfg.LocalID = raft.ServerID(h.Addrs[h.Self])
	store := must(raftboltdb.NewBoltStore(filepath.Join(h.Dir, "raft.db")))
	snapshots := must(raft.NewFileSnapshotStore(h.Dir, 2, os.Stderr))
	transport := must(raft.NewTCPTransport(h.Addrs[h.Self], nil, 3, 10*time.Second, os.Stderr))
	var voters raft.Configuration
	for _, addr := range h.Addrs {
		voters.Servers = append(voters.Servers, raft.Server{ID: raft.ServerID(addr), Address: raft.ServerAddress(addr)})
	}
	exitOn(raft.BootstrapCluster(cfg, store, store, snapshots, transport, voters))
	r := must(raft.NewRaft(cfg, &raft.MockFSM{}, store, store, snapshots, transport))
	for r.CommitIndex() == 0 {
		time.Sleep(100 * time.Millisecond)
	}
}

// startNATS runs JetStream with its defaults, a work queue and a watched bucket.
// The client is in the process, as zk's session is, so it sends no packets.
func (h host) startNATS(ctx context.Context) {
	var routes []*url.URL
	for _, addr := range h.Addrs {
		routes = append(routes, &url.URL{Scheme: "nats", Host: addr})
	}
	own := routes[h.Self]
	s := must(server.NewServer(&server.Options{
		ServerName: fmt.Sprint("n", h.Self), Host: own.Hostname(), Port: server.RANDOM_PORT, NoSigs: true,
		JetStream: true, StoreDir: h.Dir, Routes: routes,
		Cluster: server.ClusterOpts{Name: "bench", Host: own.Hostname(), Port: must(strconv.Atoi(own.Port()))},
	}))
	s.ConfigureLogger()
	s.Start()
	js := must(jetstream.New(must(nats.Connect("", nats.InProcessServer(s)))))
	q := onceElected(func() (jetstream.Stream, error) {
		return js.CreateStream(ctx, jetstream.StreamConfig{Name: "q", Replicas: servers, Retention: jetstream.WorkQueuePolicy})
	})
	workers := onceElected(func() (jetstream.Consumer, error) {
		return q.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{Durable: "workers"})
	})
	must(workers.Consume(func(m jetstream.Msg) { m.Ack() }, jetstream.PullMaxMessages(idleWorkers)))
	bucket := onceElected(func() (jetstream.KeyValue, error) {
		return js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "settings", Replicas: servers})
	})
	onceElected(func() (jetstream.KeyWatcher, error) { return bucket.Watch(ctx, "setting") })
}

// onceElected repeats a request, which fails while NATS elects a leader.
func onceElected[T any](request func() (T, error)) T {
	v, err := request()
	for began := time.Now(); err != nil && time.Since(began) < testproc.Timeout; v, err = request() {
		time.Sleep(200 * time.Millisecond)
	}
	return must(v, err)
}

// exitOn ends a host, and so fails the benchmark: a broken system would look cheap.
func exitOn(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](v T, err error) T {
	exitOn(err)
	return v
}
