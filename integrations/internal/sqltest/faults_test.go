// SPDX-License-Identifier: Apache-2.0

//go:build unix

package sqltest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zksql"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/wire"
)

// steps covers the moments, before and after each statement, in which a relay
// deals with the jobs of everyPath.
const steps = 40

// quickStep is just before the first DELETE in PostgreSQL, and just after it in SQLite.
const quickStep = 11

// isStep leaves out the statements about the connection and the catalog.
func isStep(query string) bool { return query == "COMMIT" || strings.Contains(query, ` "outbox"`) }

// everyPath commits jobs for two batches, jobs to hold, and held jobs to retry.
// check lets all of them move, and verifies that each has, once and in order.
func (s *service) everyPath() (check func()) {
	key, jobs := options{OrderKey: "k"}, numbered("", 260)
	s.commit("/retried", key, "a", "b")
	s.exec("UPDATE outbox SET error = 'an earlier refusal'")
	s.commit("/retried", key, "c")
	allow := s.forbid("/refused")
	s.commit("/refused", key, "a", "b")
	s.commit("/q", key, jobs...)
	return func() {
		s.t.Helper()
		allow()
		s.settle(0)
		s.wantQueued("/retried", "a", "b", "c")
		s.wantQueued("/refused", "a", "b")
		s.wantQueued("/q", jobs...)
	}
}

// victim is a relay in a process that sends itself a signal at some step.
type victim struct {
	Database database
	Server   string
	Step     int64
	Signal   syscall.Signal
}

var victimCommand = testproc.Role("relay", func(v victim) error {
	ctx := context.Background()
	client, err := wire.Open(ctx, wire.ClientConfig{Servers: []string{v.Server}, Timeout: time.Second, Logger: quiet})
	if err != nil {
		return err
	}
	outbox, err := zksql.NewOutbox(v.Database.Dialect, "outbox")
	if err != nil {
		return err
	}
	resumed := make(chan os.Signal, 1)
	signal.Notify(resumed, syscall.SIGCONT)
	var step atomic.Int64
	return outbox.Relay(ctx, v.Database.open(func(_ context.Context, query string, _ bool) error {
		if !isStep(query) || step.Add(1) != v.Step {
			return nil
		}
		fmt.Println("reached")
		err := syscall.Kill(os.Getpid(), v.Signal)
		if err == nil {
			// Another thread may get the signal, and this one would run on into the
			// statement. SQLite would then keep its write lock for the whole pause.
			<-resumed
		}
		return err
	}), client, "/outbox")
})

func TestRelayIsKilledOrPausedAtEveryStep(t *testing.T) {
	eachDatabase(t, func(t *testing.T, create func(*testing.T) database) {
		for _, sig := range []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP} {
			var all sync.WaitGroup // they mostly wait for a session to expire
			for step := int64(1); step <= steps; step++ {
				if testsize.Long() || step == quickStep {
					all.Go(func() {
						t.Run(fmt.Sprint(sig, step), func(t *testing.T) { signalRelay(t, victim{Database: create(t), Step: step, Signal: sig}) })
					})
				}
			}
			all.Wait()
		}
	})
}

func signalRelay(t *testing.T, v victim) {
	s := inRealTime(t, v.Database)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	port := &wire.Server{Member: s.Member(0), Logger: quiet}
	go port.Serve(l)
	defer port.Close()
	v.Server = l.Addr().String()
	check := s.everyPath()
	process := testproc.Start(t, victimCommand(v))
	process.Line(t)
	stop := s.relay(s.Member(0), nil)
	check()
	if v.Signal == syscall.SIGSTOP { // it wakes up with old rows, and then has to lead again
		stop()
		s.commit("/later", options{}, "job")
		eventually(t, "the paused relay does not continue", func() bool {
			return process.Signal(syscall.SIGCONT) == nil && s.backlog().Jobs == 0
		})
		check()
		s.wantQueued("/later", "job")
	}
}

// An error after a statement is a commit whose answer was lost.
func TestStatementFailsAtEveryStep(t *testing.T) {
	eachDatabase(t, func(t *testing.T, create func(*testing.T) database) {
		for failing := range int64(steps) {
			t.Run(fmt.Sprint(failing), func(t *testing.T) {
				testsize.LongUnless(t, failing%4 == 0)
				simulate(t, create(t), setup{}, func(s *service) {
					check := s.everyPath()
					var step atomic.Int64
					s.relay(s.Member(0), func(_ context.Context, query string, _ bool) error {
						if isStep(query) && step.Add(1) == failing+1 {
							return errors.New("connection lost")
						}
						return nil
					})
					eventually(s.t, "the step is not reached", func() bool { return step.Load() > failing })
					check()
				})
			})
		}
	})
}

// The link stalls before, while and after the batch is on its way. What it has held
// arrives after another relay has done the work.
func TestBatchWithUnknownOutcomeIsEnqueuedOnce(t *testing.T) {
	for stall := time.Duration(0); stall <= 50*time.Millisecond; stall += 5 * time.Millisecond {
		for _, deposed := range []bool{false, true} {
			t.Run(fmt.Sprint(stall, deposed), func(t *testing.T) {
				testsize.LongUnless(t, stall%(20*time.Millisecond) == 0)
				simulate(t, newSQLite(t), setup{}, func(s *service) {
					stalled := make(chan struct{})
					arm := sync.OnceFunc(func() {
						time.AfterFunc(stall+time.Millisecond, func() {
							s.ClientNetwork().Hold("slow")
							close(stalled)
						})
					})
					s.commit("/q", options{}, "a", "b")
					s.ClientNetwork().Slow("slow", s.Member(0).ID(), 10*time.Millisecond)
					s.relay(s.client("slow"), func(_ context.Context, query string, after bool) error {
						if after && isRead(query) {
							arm()
						}
						return nil
					})
					<-stalled
					if deposed { // its session lives on, so only the guard refuses its write
						must(s.t, s.s.DeleteTree(s.ctx, "/outbox/relays"))
					}
					s.relay(s.Member(0), nil)
					s.commit("/q", options{}, "c")
					s.settle(0)
					s.ClientNetwork().Release("slow")
					s.awaitRelays(2)
					s.wantQueued("/q", "a", "b", "c")
				})
			})
		}
	}
}

func TestHungQueryPassesTheLeadershipOn(t *testing.T) {
	for _, statement := range []string{"SELECT length", "SELECT seq", "SELECT k.id", "WITH", "DELETE", "UPDATE"} {
		t.Run(statement, func(t *testing.T) {
			simulate(t, newSQLite(t), setup{}, func(s *service) {
				check := s.everyPath()
				hangs := make(chan struct{})
				report := sync.OnceFunc(func() { close(hangs) })
				s.relay(s.Member(0), func(ctx context.Context, query string, _ bool) error {
					if strings.HasPrefix(query, statement) {
						report()
						<-ctx.Done()
					}
					return ctx.Err()
				})
				<-hangs
				s.relay(s.client("healthy"), nil)
				check()
				if s.logs.failed.Load() == 0 {
					s.t.Error("no warning, want one for the query")
				}
			})
		})
	}
}

func TestRowsThatCannotBeDeletedAreNotEnqueuedAgain(t *testing.T) {
	simulate(t, newSQLite(t), setup{}, func(s *service) {
		s.exec("CREATE TRIGGER keep BEFORE DELETE ON outbox BEGIN SELECT RAISE(IGNORE); END")
		s.commit("/q", options{}, "job")
		s.relay(s.Member(0), nil)
		eventually(s.t, "the relay does not warn", func() bool { return s.logs.failed.Load() > 3 })
		s.exec("DROP TRIGGER keep")
		s.settle(0)
		s.wantQueued("/q", "job")
	})
}

func TestLostQuorumOnlyDelays(t *testing.T) {
	onBoth(t, setup{members: 3}, func(s *service) {
		lost := make(chan struct{})
		loseQuorum := sync.OnceFunc(func() {
			s.Partition([]int{0}, []int{1}, []int{2})
			close(lost)
		})
		for _, src := range []zk.SessionSource{s.Member(0), s.Member(1), s.client("client")} {
			s.relay(src, func(_ context.Context, query string, after bool) error {
				if after && strings.HasPrefix(query, "DELETE") {
					loseQuorum()
				}
				return nil
			})
		}
		jobs := numbered("", 300)
		s.commit("/q", options{OrderKey: "k"}, jobs...)
		<-lost
		time.Sleep(30 * time.Second)
		s.commit("/q", options{OrderKey: "k"}, "during the outage")
		if b := s.backlog(); b.Jobs != 300-256+1 || b.Held != 0 {
			s.t.Errorf("the backlog is %+v, want all but the first batch, and none held", b)
		}
		s.Heal()
		s.settle(0)
		s.wantQueued("/q", append(jobs, "during the outage")...)
	})
}

// Each producer locks the row of a key, takes its next number, and enqueues that.
func TestConcurrentProducersKeepTheirOrderThroughFaults(t *testing.T) {
	testsize.LongOnly(t, "runs in real time")
	const keys, rounds = 4, 20
	s := inRealTime(t, newPostgres(t))
	s.db.SetMaxIdleConns(8)
	s.exec(fmt.Sprintf("CREATE TABLE counters AS SELECT generate_series(0, %d) AS k, 0 AS n", keys-1))
	s.MoveClients(true)
	produce := func(key int) error {
		tx, err := s.db.Begin()
		if err != nil {
			return err
		}
		defer tx.Rollback()
		var n int
		if err := tx.QueryRow("UPDATE counters SET n = n + 1 WHERE k = $1 RETURNING n - 1", key).Scan(&n); err != nil {
			return err
		}
		job := fmt.Sprint(n)
		err = zksql.Enqueue(s.ctx, tx, s.outbox, s.queue(fmt.Sprint("/q", key)), []byte(job), options{OrderKey: "k", ID: job})
		return errors.Join(err, tx.Commit())
	}
	allow := s.forbid("/q0")
	for round := range rounds {
		stop := s.relay(s.client(fmt.Sprint("client", round)), nil)
		var producers sync.WaitGroup
		for i := range 2 * keys {
			producers.Go(func() {
				for range 10 {
					wantErr(t, "a producer", produce(i%keys), nil)
				}
			})
		}
		producers.Wait()
		if round < rounds-1 {
			stop()
		}
		if round%4 == 2 {
			allow()
		} else {
			s.forbid("/q0")
		}
	}
	allow()
	s.settle(0)
	for key := range keys {
		s.wantQueued(fmt.Sprint("/q", key), numbered("", rounds*20)...)
	}
}

// produce commits numbered orders with their jobs, and rolls some back. progress
// waits for 50 more. check stops, and verifies that each order has one job.
func (s *service) produce() (progress, check func()) {
	s.exec("CREATE TABLE orders (n bigint)")
	ctx, stop := context.WithCancel(s.ctx)
	var committed atomic.Int64
	var producer sync.WaitGroup
	s.stops = append(s.stops, stop)
	order := func(n int) error {
		tx, err := s.db.Begin()
		if err != nil {
			return err
		}
		defer tx.Rollback()
		_, err = tx.Exec("INSERT INTO orders VALUES ($1)", n)
		err = errors.Join(err, zksql.Enqueue(s.ctx, tx, s.outbox, s.queue("/q"), fmt.Append(nil, n), options{OrderKey: "k"}))
		if err != nil || n%5 == 0 {
			return err
		}
		return tx.Commit()
	}
	producer.Go(func() {
		pace := time.NewTicker(2 * time.Millisecond)
		defer pace.Stop()
		for n := 0; ctx.Err() == nil; n++ {
			if order(n) == nil {
				committed.Add(1)
			}
			<-pace.C
		}
	})
	progress = func() {
		goal := committed.Load() + 50
		eventually(s.t, "nothing commits", func() bool { return committed.Load() > goal })
	}
	return progress, func() {
		stop()
		producer.Wait()
		var want string
		eventually(s.t, "the database does not answer", func() bool { // the pool has broken connections
			return s.db.QueryRow("SELECT string_agg(n::text, ' ' ORDER BY n) FROM orders").Scan(&want) == nil
		})
		s.settle(0)
		s.wantQueued("/q", strings.Fields(want)...)
		s.t.Logf("%d orders, %d jobs", len(strings.Fields(want)), len(s.queued("/q")))
	}
}

func TestDatabaseRestartsOnlyDelay(t *testing.T) {
	eachDriver(t, func(t *testing.T, create func(*testing.T) database) {
		s := inRealTime(t, create(t))
		s.relay(s.Member(0), nil)
		s.relay(s.client("client"), nil)
		progress, check := s.produce()
		for _, signal := range slices.Repeat([]os.Signal{syscall.SIGQUIT, syscall.SIGINT}, 3)[:testsize.Pick(1, 6)] {
			progress()
			postgres.stop(signal)
			must(t, postgres.start())
		}
		check()
	})
}
