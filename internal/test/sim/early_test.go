// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/wire"
)

// This file has a caller that does not wait for a member to be ready, like an
// open console or a scraper. Any of its calls may fail, but none may give a
// wrong answer or leave a trace that the run's other checks can see.

// lastingPath exists throughout a run, so no member may report it as missing.
const lastingPath = "/register"

// beginAskingEarly turns the caller on. It restarts all members one after the
// other, so that every run has members without a snapshot and without a quorum.
func (r *run) beginAskingEarly() {
	r.asksEarly = true
	random := rand.New(rand.NewPCG(r.seed, 13))
	ctx, cancel := r.within(time.Minute)
	defer cancel()
	all := r.members()
	for _, i := range all {
		if err := r.c.Crash(i); err != nil {
			r.t.Fatal(err)
		}
	}
	for _, i := range all {
		if err := r.c.Restart(ctx, i); err != nil {
			r.t.Fatal(err)
		}
		r.opened(i)
		sleep(ctx, millis(random.IntN(1000)))
	}
	for _, i := range all {
		if err := r.c.Member(i).Ready(ctx); err != nil {
			r.t.Fatal(err)
		}
	}
}

// opened starts a caller on member i, whose Open has just returned. The caller
// first makes every call, within about a second, and then a random call now and
// then until the member or the run stops.
func (r *run) opened(i int) {
	if !r.asksEarly {
		return
	}
	m := r.c.Member(i)
	random := rand.New(rand.NewPCG(r.seed, uint64(time.Now().UnixMilli())+uint64(i)))
	port := &wire.Server{Member: m, Words: []string{"*"}, ReadOnly: true, Logger: slog.New(slog.DiscardHandler)}
	network := memnet.New(r.seed)
	listener := wordListener{network.Host("port")}
	calls := slices.Concat(r.memberCalls(m), r.routeCalls(m, port), wordCalls(network.Host("monitor")))
	try := func(c earlyCall) {
		ctx, cancel := context.WithTimeout(r.whole, 2*time.Second)
		defer cancel()
		if err := c.do(ctx); errors.Is(err, errWrongAnswer) || errors.Is(err, zk.ErrNoNode) {
			r.t.Errorf("%s on %s: %v", c.name, m.ID(), err)
		}
	}
	r.watch.Go(func() { port.Serve(listener) })
	r.watch.Go(func() {
		defer port.Close()
		var first sync.WaitGroup
		for _, c := range calls {
			delay := millis(random.IntN(1000) >> random.IntN(12))
			first.Go(func() {
				if sleep(r.whole, delay) {
					try(c)
				}
			})
		}
		first.Wait()
		for sleep(r.whole, millis(random.IntN(1000))) && m.Role() != zk.RoleStopped {
			try(calls[random.IntN(len(calls))])
		}
	})
}

type earlyCall struct {
	name string
	do   func(context.Context) error
}

var errWrongAnswer = errors.New("wrong answer")

// znodeCount matches the number of znodes in the answers of the routes and words.
// ZooKeeper's own figures, which are in the first group, count the root twice.
var znodeCount = regexp.MustCompile(`(?:(node_count|Node count)|znodes)[":\s]+(\d+)`)

// emptyTree is the number of znodes of a member that has loaded nothing.
const emptyTree = 4

// checkTotals fails if an answer has the size of a tree without lastingPath.
func checkTotals(answer string) error {
	for _, match := range znodeCount.FindAllStringSubmatch(answer, -1) {
		n, _ := strconv.Atoi(match[2])
		if match[1] != "" {
			n--
		}
		if n <= emptyTree {
			return fmt.Errorf("%w: %s", errWrongAnswer, match[0])
		}
	}
	return nil
}

// second returns the error of a call whose result cannot be checked.
func second[T any](_ T, err error) error { return err }

func (r *run) memberCalls(m *zk.Member) []earlyCall {
	onSession := func(open func(zk.SessionConfig) (*zk.Session, error)) func(context.Context) error {
		return func(ctx context.Context) error {
			s, err := open(zk.SessionConfig{})
			if err != nil {
				return err
			}
			defer s.Close()
			if now := s.Now(); !r.clocks.explain(now) {
				return fmt.Errorf("%w: the time is %v, want about %v", errWrongAnswer, now, time.Now())
			}
			_, _, err = s.Get(ctx, lastingPath)
			return errors.Join(err, second(s.TimeAhead(ctx)))
		}
	}
	return []earlyCall{
		{"LocalSession", onSession(m.LocalSession)},
		{"ReadOnlySession", onSession(m.ReadOnlySession)},
		{"View", func(ctx context.Context) error {
			return m.View(ctx, func(v *zk.View) error { return second(v.Get(lastingPath)) })
		}},
		{"Backup", func(ctx context.Context) error {
			var b strings.Builder
			_, err := m.Backup(ctx, &b)
			if err == nil && !strings.Contains(b.String(), lastingPath[1:]) {
				return fmt.Errorf("%w: the backup lacks %s", errWrongAnswer, lastingPath)
			}
			return err
		}},
		{"Sessions and Ephemerals", func(ctx context.Context) error {
			list, err := m.Sessions(ctx)
			if len(list) > 0 {
				_, err = m.Ephemerals(ctx, list[0].ID)
			}
			return err
		}},
		{"Members", func(ctx context.Context) error { return second(m.Members(ctx)) }},
		{"Lag", func(ctx context.Context) error { return second(m.Lag(ctx)) }},
		{"Watches", func(ctx context.Context) error { return second(m.Watches(ctx)) }},
		{"Health", func(ctx context.Context) error { return m.Health(ctx).Ready }},
		{"Ready", m.Ready},
		{"CheckZxid and WaitZxid", func(ctx context.Context) error {
			z := m.Applied()
			err := errors.Join(m.CheckZxid(ctx, z), m.WaitZxid(ctx, z))
			if errors.Is(err, zk.ErrOtherHistory) {
				return fmt.Errorf("%w: %w", errWrongAnswer, err)
			}
			return err
		}},
		{"the calls that do not block", func(context.Context) error {
			m.ClusterID()
			m.Digest()
			m.Digests()
			m.Leader()
			m.Listed(lastingPath)
			m.SlowMembers()
			m.Warnings()
			m.WriteHistogram()
			m.LogWriteHistogram()
			st := m.Stats()
			if st.CaughtUp && st.Znodes <= emptyTree {
				return fmt.Errorf("%w: it has caught up with %d znodes", errWrongAnswer, st.Znodes)
			}
			if ahead := st.TimeAhead; !r.clocks.explain(time.Now().Add(ahead / 2)) { // two clocks differ by that
				return fmt.Errorf("%w: the time is ahead by %v", errWrongAnswer, ahead)
			}
			return errors.Join(m.Live(), m.Joined())
		}},
	}
}

var pathParameter = regexp.MustCompile(`/\{\w+\}`)

// routeCalls returns a call for each GET route. It takes those of api/v1 from
// the OpenAPI document, so that a new route is not forgotten.
func (r *run) routeCalls(m *zk.Member, port *wire.Server) (calls []earlyCall) {
	h := &admin.Handler{Member: m, ZooKeeper: port, Auth: func(*http.Request) (admin.Caller, error) {
		return admin.Caller{Access: admin.Operate}, nil
	}}
	get := func(ctx context.Context, route string) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", route, nil))
		return w
	}
	var document struct {
		Paths map[string]map[string]json.RawMessage
	}
	if err := json.Unmarshal(get(r.whole, "/api/v1/openapi.json").Body.Bytes(), &document); err != nil {
		r.t.Error(err)
	}
	routes := []string{
		"/", "/ui/app.js", "/livez", "/readyz", "/healthz", "/startupz", "/joinedz", "/metrics", "/commands",
		"/znodes/v1" + lastingPath,
	}
	for _, name := range port.Commands() {
		routes = append(routes, "/commands/"+name)
	}
	for _, path := range slices.Sorted(maps.Keys(document.Paths)) {
		if document.Paths[path]["get"] != nil {
			routes = append(routes, "/api/v1"+pathParameter.ReplaceAllString(path, lastingPath))
		}
	}
	for _, route := range routes {
		calls = append(calls, earlyCall{"GET " + route, func(ctx context.Context) error {
			w := get(ctx, route)
			if w.Code == http.StatusNotFound && strings.Contains(route, "/znodes/") {
				return fmt.Errorf("%w: %s", errWrongAnswer, w.Body)
			}
			return checkTotals(w.Body.String())
		}})
	}
	return calls
}

// wordListener has an address without a port, which the server does not
// announce to the run's clients.
type wordListener struct{ *memnet.Host }

func (l wordListener) Addr() net.Addr { return &net.UnixAddr{Net: "memory", Name: l.Host.Addr()} }

func wordCalls(from *memnet.Host) (calls []earlyCall) {
	const words = "conf cons crst dirs dump envi gtmk hash isro mntr ruok srst srvr stat wchc wchp wchs"
	for word := range strings.FieldsSeq(words) {
		calls = append(calls, earlyCall{word, func(ctx context.Context) error {
			nc, err := from.Dial(ctx, "port")
			if err != nil {
				return err
			}
			defer nc.Close()
			defer context.AfterFunc(ctx, func() { nc.Close() })()
			if _, err := io.WriteString(nc, word); err != nil {
				return err
			}
			answer, err := io.ReadAll(nc)
			return errors.Join(err, checkTotals(string(answer)))
		}})
	}
	return calls
}

// sameTime checks, once all is healed, that no member has kept a time of its
// own. The members' clocks differ by hours.
func (r *run) sameTime() {
	var times []time.Time
	for _, i := range r.members() {
		s, err := r.c.Member(i).LocalSession(zk.SessionConfig{})
		if err != nil {
			r.t.Fatal(err)
		}
		times = append(times, s.Now())
		s.Close()
	}
	if slices.MaxFunc(times, time.Time.Compare).Sub(slices.MinFunc(times, time.Time.Compare)) > 10*time.Second {
		r.t.Errorf("the members' times are %v, want them to agree", times)
	}
}
