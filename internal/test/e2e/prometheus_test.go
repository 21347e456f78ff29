// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
)

// A real Prometheus scrapes three processes through a lost quorum and failing jobs. Its
// counters equal those of the test, and every query of the dashboard has data.
func TestPrometheusSeesAnIncident(t *testing.T) {
	needFiles(t, "prometheus")
	var peers []zk.Peer
	var targets []string
	for i := range 3 {
		peers = append(peers, zk.Peer{ID: fmt.Sprint("m", i), Addr: testproc.FreeAddr(t), Voter: true})
		targets = append(targets, testproc.FreeAddr(t))
	}
	var all []*testproc.Process
	for i, self := range peers {
		all = append(all, testproc.Start(t, monitoredCommand(monitoredSpec{self, peers, t.TempDir(), targets[i]})))
	}
	// tell gives a command to processes, and adds up their answers.
	tell := func(command string, to ...*testproc.Process) (sum int) {
		t.Helper()
		for _, p := range to {
			must(fmt.Fprintln(p.Stdin, command))(t)
			sum += must(strconv.Atoi(p.Line(t)))(t)
		}
		return sum
	}
	signalMajority := func(s os.Signal) {
		if err := errors.Join(all[1].Signal(s), all[2].Signal(s)); err != nil {
			t.Fatal(err)
		}
	}
	tell("open", all[0])
	prom := startPrometheus(t, targets)
	prom.await(`sum(zk_ready)`, 3)

	// The processes are paused and not killed, so that they keep their counters.
	survivor := fmt.Sprintf("{instance=%q}", targets[0])
	before := int(must(prom.query("zk_write_failures_total" + survivor))(t)[0])
	signalMajority(syscall.SIGSTOP)
	prom.await("zk_has_leader"+survivor, 0)
	failed := tell("write", all[0])
	if failed != batch {
		t.Errorf("%d writes failed without a quorum, want %d", failed, batch)
	}
	prom.await("zk_write_failures_total"+survivor, before+failed)
	prom.await(`count(ALERTS{alertname="ZkNoLeader"})`, 1)
	signalMajority(syscall.SIGCONT)
	prom.await(`sum(zk_ready)`, 3)

	tell("work", all...)
	prom.await(`count(zk_job_runs_total{kind="bad",outcome="error"} == 0)`, 3)
	locks := 0
	for round := 1; round <= 2; round++ { // a rate needs two samples
		locks += tell("lock", all...)
		tell("enqueue", all[0])
		prom.await(`min(zk_queue_dead_letters{queue="/app/jobs-dead"})`, round*batch)
		prom.await(`max(zk_queue_jobs{queue="/app/jobs"})`, 0)
		prom.await(`sum(zk_lock_wait_seconds_count{dir="/locks",outcome="ok"})`, locks)
	}
	good, bad := tell("good", all...), tell("bad", all...)
	for query, want := range map[string]int{
		`sum(zk_job_runs_total{kind="good",outcome="ok"})`:    good,
		`sum(zk_job_runs_total{kind="bad",outcome="error"})`:  bad,
		`sum(zk_job_duration_seconds_count{outcome="error"})`: bad,
		`sum(zk_job_run_seconds_bucket{le="+Inf"})`:           good + bad,
		`sum(zk_lock_acquire_seconds_count)`:                  locks,
		`count(ALERTS{alertname="ZkDeadLetters"})`:            1,
	} {
		prom.await(query, want)
	}
	for _, query := range dashboardQueries(t) {
		prom.awaitAny(query, "a number", func(v float64) bool { return !math.IsNaN(v) })
	}
	prom.await(`sum(zk_cron_run_seconds_count)`, tell("stop", all...))
}

// dashboardQueries returns the queries with their variables filled in.
func dashboardQueries(t *testing.T) (queries []string) {
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(must(os.ReadFile("../../../docs/grafana.json"))(t), &dashboard); err != nil {
		t.Fatal(err)
	}
	variables := strings.NewReplacer("$namespace", "production", "$job", "app", "$__rate_interval", "1h")
	for _, p := range dashboard.Panels {
		for _, q := range p.Targets {
			queries = append(queries, variables.Replace(q.Expr))
		}
	}
	if len(queries) == 0 {
		t.Fatal("the dashboard has no query")
	}
	return queries
}

type prometheusServer struct {
	t      *testing.T
	addr   string
	client *http.Client
}

func startPrometheus(t *testing.T, targets []string) prometheusServer {
	// The interval is also the timeout, and without a quorum a scrape can take two seconds.
	config := fmt.Appendf(nil, `
global: {scrape_interval: 3s, evaluation_interval: 1s}
rule_files: [%q]
scrape_configs: [{job_name: app, static_configs: [{targets: %s, labels: {namespace: production}}]}]
`, must(filepath.Abs("../../../docs/alerts.yml"))(t), must(json.Marshal(targets))(t))
	file := filepath.Join(t.TempDir(), "prometheus.yml")
	if err := os.WriteFile(file, config, 0o600); err != nil {
		t.Fatal(err)
	}
	p := prometheusServer{t, testproc.FreeAddr(t), &http.Client{Transport: &http.Transport{}, Timeout: bound}}
	testproc.Start(t, exec.Command("prometheus", "--config.file", file, "--storage.tsdb.path", t.TempDir(), "--web.listen-address", p.addr))
	t.Cleanup(p.client.CloseIdleConnections)
	return p
}

func (p prometheusServer) query(query string) (values []float64, err error) {
	r, err := p.client.PostForm("http://"+p.addr+"/api/v1/query", url.Values{"query": {query}})
	if err != nil {
		return nil, err
	}
	defer r.Body.Close()
	var answer struct {
		Error string
		Data  struct{ Result []struct{ Value [2]any } }
	}
	if err := json.NewDecoder(r.Body).Decode(&answer); err != nil {
		return nil, err
	}
	if answer.Error != "" {
		return nil, errors.New(answer.Error)
	}
	for _, sample := range answer.Data.Result {
		values = append(values, must(strconv.ParseFloat(fmt.Sprint(sample.Value[1]), 64))(p.t))
	}
	return values, nil
}

func (p prometheusServer) await(query string, want int) {
	p.t.Helper()
	p.awaitAny(query, want, func(v float64) bool { return v == float64(want) })
}

func (p prometheusServer) awaitAny(query string, want any, ok func(float64) bool) {
	p.t.Helper()
	eventually(p.t, func() error {
		if got, err := p.query(query); !slices.ContainsFunc(got, ok) {
			return fmt.Errorf("%s is %v, %v; want %v", query, got, err, want)
		}
		return nil
	})
}

var monitoredCommand = testproc.Role("monitored", serveMonitored)

type monitoredSpec struct {
	Self     zk.Peer
	Peers    []zk.Peer
	Dir, Web string
}

// batch is how many writes, locks, or jobs of each kind one command makes.
const batch = 20

// serveMonitored runs a member. It answers each command on its input with a count.
func serveMonitored(spec monitoredSpec) error {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{ID: spec.Self.ID, Addr: spec.Self.Addr, Dir: spec.Dir, Peers: spec.Peers, MaxDataBytes: 1 << 24})
	if err != nil {
		return err
	}
	defer m.Close()
	l, err := net.Listen("tcp", spec.Web)
	if err != nil {
		return err
	}
	go http.Serve(l, &admin.Handler{Member: m})

	var goodRuns, badRuns, ticks atomic.Int64
	app := recipes.NewTree(m, "/app")
	pool, good, bad := jobs.NewPool(app, "/jobs"), jobs.Kind[int]{Name: "good"}, jobs.Kind[int]{Name: "bad", Times: 2}
	good.Handle(pool, func(context.Context, *jobs.Job[int]) error { goodRuns.Add(1); return nil })
	bad.Handle(pool, func(context.Context, *jobs.Job[int]) error { badRuns.Add(1); return errors.New("no luck") })
	working, stop := context.WithCancel(ctx)
	defer stop()
	cronEnded := make(chan error)
	var s *zk.Session
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var n int64
		switch in.Text() {
		case "open":
			s, err = m.NewSession(ctx, zk.SessionConfig{Timeout: 40 * time.Second})
		case "write":
			for range batch {
				briefly, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				if _, err := s.Set(briefly, "/", nil, zk.AnyVersion); err != nil {
					n++
				}
				cancel()
			}
		case "work":
			go pool.Work(working, 2)
			go recipes.NewPartitioner(app, "/shards", m.ID(), nil).Run(working, // shards would add to the counts of locks
				func(ctx context.Context, _ string, _ *recipes.Held) error { <-ctx.Done(); return nil })
			go func() {
				cronEnded <- recipes.NewCron(app, "/report", recipes.Every(time.Second)).Run(working,
					func(context.Context, *recipes.Tick) error { ticks.Add(1); return nil })
			}()
		case "lock":
			for ; n < batch && err == nil; n++ {
				err = recipes.NewLock(app, "/locks/a").Do(ctx, func(context.Context, *recipes.Held) error { return nil })
			}
		case "enqueue":
			err = pool.Queue.PutAll(ctx, slices.Repeat([]jobs.Payload{good.Payload(0), bad.Payload(0)}, batch)...)
		case "good":
			n = goodRuns.Load()
		case "bad":
			n = badRuns.Load()
		case "stop":
			stop()
			<-cronEnded
			n = ticks.Load()
		}
		if err != nil {
			return err
		}
		fmt.Println(n)
	}
	return nil
}
