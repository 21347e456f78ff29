// SPDX-License-Identifier: Apache-2.0

package processes

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/sim/savings"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
)

var savingsCommand = testproc.Role("savings", runSavings)

type savingsSettings struct {
	zk.Peer
	Peers               []zk.Peer
	Dir, HTTP, Database string
}

type depositRequest struct {
	User  string
	ID    int64
	Takes time.Duration
}

type depositAnswer struct {
	savings.Receipt
	Addr string // of the owner
}

// post calls an endpoint that answerJSON serves.
func post[A any](ctx context.Context, url string, question any) (answer A, err error) {
	body, err := json.Marshal(question)
	if err != nil {
		return answer, err
	}
	req, err := http.NewRequestWithContext(ctx, "POST", url, bytes.NewReader(body))
	if err != nil {
		return answer, err
	}
	req.Close = true // a connection that is reused can break without a failed dial
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return answer, err
	}
	defer resp.Body.Close()
	switch body, err = io.ReadAll(resp.Body); {
	case err != nil:
		return answer, err
	case resp.StatusCode == http.StatusMisdirectedRequest:
		return answer, recipes.ErrNotOwner
	case resp.StatusCode != http.StatusOK:
		return answer, errors.New(string(body))
	}
	return answer, json.Unmarshal(body, &answer)
}

func answerJSON[Q, A any](fn func(context.Context, Q) (A, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var question Q
		var answer A
		body, err := io.ReadAll(r.Body)
		if err = errors.Join(err, json.Unmarshal(body, &question)); err == nil {
			answer, err = fn(r.Context(), question)
		}
		switch {
		case errors.Is(err, recipes.ErrNotOwner):
			http.Error(w, err.Error(), http.StatusMisdirectedRequest)
		case err != nil:
			http.Error(w, err.Error(), http.StatusInternalServerError)
		default:
			json.NewEncoder(w).Encode(answer)
		}
	}
}

func shardNames(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint("shard-", i))
	}
	return names
}

// runSavings takes each line of its input as the number of shards. At the end of
// the input it stops gracefully.
func runSavings(s savingsSettings) error {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{ID: s.ID, Addr: s.Addr, Peers: s.Peers, Dir: s.Dir})
	if err != nil {
		return err
	}
	service := &savings.Service{Partitioner: recipes.NewPartitioner(m, "/savings", s.ID, shardNames(12))}
	service.Addr, service.Planner = s.HTTP, recipes.Even(4)
	service.Query = func(ctx context.Context, h *recipes.Held, q savings.Query) (savings.Account, error) {
		if q.Write != nil { // so that a save needs the quorum, as a save in the tree does
			if _, err := h.Fenced().Set(ctx, "/", nil, zk.AnyVersion); err != nil {
				return nil, err
			}
		}
		return post[savings.Account](ctx, s.Database, q)
	}
	mux := http.NewServeMux()
	mux.Handle("/owned", answerJSON(func(ctx context.Context, r depositRequest) (depositAnswer, error) {
		receipt, err := service.Deposit(ctx, r.User, r.ID, r.Takes)
		return depositAnswer{receipt, s.HTTP}, err
	}))
	mux.Handle("/deposit", answerJSON(func(ctx context.Context, r depositRequest) (answer depositAnswer, err error) {
		err = service.Route(ctx, r.User, func(ctx context.Context, o recipes.Owner) error {
			answer, err = post[depositAnswer](ctx, "http://"+o.Addr+"/owned", r)
			return err
		})
		return answer, err
	}))
	port, err := net.Listen("tcp", s.HTTP)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: mux}
	go server.Serve(port)
	running, stop := context.WithCancel(ctx)
	go func() {
		defer stop()
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			n, _ := strconv.Atoi(lines.Text())
			service.SetItems(shardNames(n))
		}
	}()
	if err := service.Run(running); !recipes.Ended(running, err) {
		return err
	}
	answering, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	server.Shutdown(answering) // after a stop of all instances, requests wait for an owner in vain
	stopping, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	m.Shutdown(stopping) // the last voters cannot hand over their votes
	return nil
}

// savingsTeam runs the instances a, b and c, and sends deposits through a.
type savingsTeam struct {
	t         *testing.T
	db        *savings.Database
	settings  [3]savingsSettings
	processes [3]*testproc.Process
	inputs    [3]io.WriteCloser
	ids       atomic.Int64
	owners    sync.Map // the address of each lock's holder, by token
}

func (s *savingsTeam) start(i int) {
	s.settings[i].HTTP = testproc.FreeAddr(s.t)
	cmd := savingsCommand(s.settings[i])
	input, err := cmd.StdinPipe()
	must(s.t, err)
	s.inputs[i], s.processes[i] = input, testproc.Start(s.t, cmd)
}

func (s *savingsTeam) stop(instances ...int) {
	for _, i := range instances {
		s.inputs[i].Close()
		time.Sleep(200 * time.Millisecond)
	}
	for _, i := range instances {
		if s.processes[i].Wait(s.t) != 0 {
			s.t.Error(s.processes[i])
		}
	}
}

func (s *savingsTeam) setShards(n int) {
	for _, input := range s.inputs {
		fmt.Fprintln(input, n)
	}
}

func (s *savingsTeam) deposit(gateway string, user int, takes time.Duration) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	request := depositRequest{fmt.Sprint("user-", user), s.ids.Add(1), takes}
	answer, err := post[depositAnswer](ctx, "http://"+gateway+"/deposit", request)
	if err == nil {
		s.db.Confirm(answer.Receipt)
		s.owners.Store(answer.Token, answer.Addr)
	}
	return err
}

const savingsUsers = 24

// during makes deposits from shortly before an event until shortly after it.
func (s *savingsTeam) during(event string, mayFail bool, fn func()) {
	var users sync.WaitGroup
	var over atomic.Bool
	var mu sync.Mutex
	var longest time.Duration
	var failures []error
	gateway := s.settings[0].HTTP
	for user := range savingsUsers {
		users.Go(func() {
			for ; !over.Load(); time.Sleep(100 * time.Millisecond) {
				began := time.Now()
				err := s.deposit(gateway, user, 0)
				mu.Lock()
				if longest = max(longest, time.Since(began)); err != nil {
					failures = append(failures, err)
				}
				mu.Unlock()
			}
		})
	}
	defer func() {
		over.Store(true)
		users.Wait()
		s.t.Logf("%s: the longest request took %v, and %d failed", event, longest.Round(time.Millisecond), len(failures))
		if len(failures) > 0 && !mayFail {
			s.t.Errorf("%s: got %v, want no request to fail", event, failures[0])
		}
	}()
	time.Sleep(time.Second)
	fn()
	time.Sleep(2 * time.Second)
}

// outage makes the database fail or hang for longer than one attempt to save.
func (s *savingsTeam) outage(h savings.Health) (over <-chan struct{}) {
	s.db.Set(h)
	ended := make(chan struct{})
	time.AfterFunc(6*time.Second, func() { s.db.Set(savings.Up); close(ended) })
	return ended
}

// The service of docs/shards.md loses no confirmed deposit, except in the crash.
func TestShardsKeepTheirState(t *testing.T) {
	testsize.LongOnly(t, "it takes real time")
	defer http.DefaultClient.CloseIdleConnections()
	s := &savingsTeam{t: t, db: savings.NewDatabase()}
	database := httptest.NewServer(answerJSON(func(ctx context.Context, q savings.Query) (savings.Account, error) {
		if q.Lost {
			t.Errorf("the lock %v was lost before its shard was saved", q.Token)
		}
		return s.db.Query(ctx, q)
	}))
	t.Cleanup(database.Close)
	var peers []zk.Peer
	for _, id := range []string{"a", "b", "c"} {
		peers = append(peers, zk.Peer{ID: id, Addr: testproc.FreeAddr(t)})
	}
	for i, p := range peers {
		s.settings[i] = savingsSettings{Peer: p, Peers: peers, Dir: t.TempDir(), Database: database.URL}
		s.start(i)
	}
	must(t, s.processes[0].Await(t.Context(), func() bool { return s.deposit(s.settings[0].HTTP, 0, 0) == nil }))

	s.during("nothing happens", false, func() {})
	s.during("a graceful stop", false, func() { s.stop(1) })
	s.during("a start", false, func() { s.start(1); time.Sleep(2 * time.Second) })
	s.during("a longer list", false, func() { s.setShards(16) })
	s.during("its rollback", false, func() { s.setShards(12) })
	s.during("slow requests during a change of the list", false, func() {
		var slow sync.WaitGroup
		for user, takes := range []time.Duration{3 * time.Second, 11 * time.Second, 14 * time.Second} {
			slow.Go(func() { t.Logf("a request of %v: %v", takes, s.deposit(s.settings[0].HTTP, user, takes)) })
		}
		time.Sleep(500 * time.Millisecond)
		s.setShards(16)
		slow.Wait()
	})
	s.during("a rollback while the database hangs", true, func() {
		over := s.outage(savings.Hanging)
		s.setShards(12)
		<-over
	})
	s.during("a graceful stop while the database fails", true, func() {
		over := s.outage(savings.Failing)
		s.stop(2)
		<-over
		s.start(2)
		time.Sleep(3 * time.Second)
	})
	crashed := s.settings[1].HTTP
	s.during("a crash", true, func() {
		s.processes[1].Kill()
		s.start(1)
	})
	s.during("a stop of all instances", true, func() { s.stop(2, 1, 0) })

	for token, addr := range s.owners.Range {
		if addr == crashed {
			s.db.Crashed(token.(zk.Token))
		}
	}
	confirmed, excused, err := s.db.Check()
	t.Logf("%d deposits were confirmed, and %d lost in the crash", confirmed, excused)
	must(t, err)
}
