// SPDX-License-Identifier: Apache-2.0

package processes

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk/internal/platform/hostmemory"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
)

// The container's limit is a quarter above GOMEMLIMIT, as docs/deploy.md advises. No cgroup
// enforces it, because a test may not be allowed to make one. So the test reads the peaks.
const (
	goMemoryLimit  = 256 << 20
	containerLimit = goMemoryLimit + goMemoryLimit/4
)

const api = "/zk/api/v1"

// The mail provider of the tutorial's service is down, and the producers never stop.
func TestServiceLivesThroughABacklog(t *testing.T) {
	testsize.LongOnly(t, "three processes fill their memory")
	if limit := hostmemory.Read(); limit.Bytes != 0 && limit.Source != "GOMEMLIMIT" {
		t.Skipf("the instances would go by the limit of this test's cgroup, which is %d MiB", limit.Bytes>>20)
	}
	s := startService(t)
	stopProducers := s.produce()
	defer stopProducers()

	s.await("the tree is full", func() bool { return s.refused.Load() >= 100 })
	s.checkUsable()

	victim := s.instances[0]
	s.checkPeak(victim)
	victim.process.Kill()
	s.start(victim)
	s.awaitAnswer(victim, "GET", "/zk/readyz", "")
	refused := s.refused.Load()
	s.await("the tree is still full", func() bool { return s.refused.Load() >= refused+100 })
	s.checkUsable()

	s.provider.up.Store(true)
	redriven := 0
	operate := func() {
		var answer struct{ Moved int }
		s.request(victim, "POST", api+"/run-now/mailer/mail", `{"status": "retrying"}`, nil)
		s.request(victim, "POST", api+"/redrive/mailer/dead", `{"all": true}`, &answer)
		redriven += answer.Moved
	}
	backlog := s.provider.acceptedSoFar()
	s.await("the backlog is sent", func() bool {
		operate()
		return s.provider.hasSent(backlog)
	})
	s.await("new mails are accepted", func() bool { return len(s.provider.acceptedSoFar()) > len(backlog) })
	stopProducers()
	accepted := s.provider.acceptedSoFar()
	s.await("every accepted mail is sent", func() bool { return s.provider.hasSent(accepted) })
	if redriven == 0 {
		t.Error("no dead letter was redriven")
	}
	t.Logf("%d mails were accepted in the outage, and %d redriven", len(backlog), redriven)
	for _, in := range s.instances {
		s.checkPeak(in)
	}
}

// buildTutorial builds examples/tutorial with a real sender and a lock. Its schedule and its
// retries take seconds.
func buildTutorial(t *testing.T, peers []string) (program string) {
	source, err := filepath.Abs("../../../../examples/tutorial")
	must(t, err)
	extra, err := filepath.Abs("testdata/backlog.go")
	must(t, err)
	dir, files := t.TempDir(), map[string]string{filepath.Join(source, "backlog.go"): extra}
	for name, edits := range map[string]map[string]string{
		"main.go": {
			"127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003": strings.Join(peers, " "),
			"work(ctx, m, logMail)":                        "work(ctx, m, postMail)",
			"handler(m)":                                   "withLock(m, handler(m))",
		},
		"mail.go":   {"Times:   12": "Times: 2"},
		"report.go": {"recipes.Daily(2, 30)": "recipes.Every(1e9)"},
	} {
		data, err := os.ReadFile(filepath.Join(source, name))
		must(t, err)
		text := string(data)
		for old, edited := range edits {
			if !strings.Contains(text, old) {
				t.Fatalf("the tutorial's %s no longer has %q", name, old)
			}
			text = strings.Replace(text, old, edited, 1)
		}
		files[filepath.Join(source, name)] = filepath.Join(dir, name)
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": files})
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o600))
	t.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -overlay="+filepath.Join(dir, "overlay.json"))
	return testproc.Build(t, source)
}

// mailProvider is the service that the jobs call. It also knows which mails it should get.
type mailProvider struct {
	up atomic.Bool

	mu       sync.Mutex // guards the fields below
	accepted []string
	sent     map[string]bool
}

func (p *mailProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	to, err := io.ReadAll(r.Body)
	if err != nil || !p.up.Load() {
		http.Error(w, strings.Repeat("<p>Bad gateway</p>", 30), http.StatusBadGateway)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sent[string(to)] = true
}

func (p *mailProvider) expect(to string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.accepted = append(p.accepted, to)
}

func (p *mailProvider) acceptedSoFar() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.accepted
}

func (p *mailProvider) hasSent(mails []string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, to := range mails {
		if !p.sent[to] {
			return false
		}
	}
	return true
}

// service is three instances of the tutorial, and what surrounds them.
type service struct {
	t           *testing.T
	program     string
	instances   []*instance
	client      *http.Client
	provider    mailProvider
	providerURL string
	refused     atomic.Int64 // mails that a full tree has refused
	began       time.Time
}

type instance struct {
	addr, web, dir, log string
	process             *testproc.Process
}

func startService(t *testing.T) *service {
	s := &service{t: t, client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 16}, Timeout: testproc.Timeout}}
	t.Cleanup(s.client.CloseIdleConnections)
	s.provider.sent = map[string]bool{}
	server := httptest.NewServer(&s.provider)
	t.Cleanup(server.Close)
	var peers []string
	for i := range 3 {
		in := &instance{addr: testproc.FreeAddr(t), web: testproc.FreeAddr(t), dir: t.TempDir()}
		in.log = filepath.Join(t.ArtifactDir(), fmt.Sprintf("instance-%d.log", i))
		s.instances, peers = append(s.instances, in), append(peers, in.addr)
	}
	s.program, s.providerURL, s.began = buildTutorial(t, peers), server.URL, time.Now()
	for _, in := range s.instances {
		s.start(in)
	}
	for _, in := range s.instances {
		s.awaitAnswer(in, "GET", "/zk/readyz", "")
	}
	s.awaitAnswer(s.instances[0], "GET", api+"/schedules/mailer/report", "")
	return s
}

func (s *service) start(in *instance) {
	log, err := os.OpenFile(in.log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600) // too long for the test's own log
	must(s.t, err)
	s.t.Cleanup(func() { log.Close() })
	cmd := exec.Command(s.program, "-dir", in.dir, "-addr", in.addr, "-web", in.web)
	cmd.Env = append(os.Environ(), fmt.Sprint("GOMEMLIMIT=", goMemoryLimit), "MAIL_PROVIDER="+s.providerURL, "ZK_ADMIN=password")
	cmd.Stderr = log
	in.process = testproc.Start(s.t, cmd)
}

// request returns the status, or 0 if there is no answer. It decodes the body into answer, unless that is nil.
func (s *service) request(in *instance, method, path, body string, answer any) int {
	req, _ := http.NewRequest(method, "http://root:password@"+in.web+path, strings.NewReader(body)) // the test's own URLs are valid
	resp, err := s.client.Do(req)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	if data, _ := io.ReadAll(resp.Body); answer != nil {
		json.Unmarshal(data, answer)
	}
	return resp.StatusCode
}

// produce enqueues mails of 4 kB on all instances. It is as fast as it can be until the
// provider is up, and then slower than the workers.
func (s *service) produce() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var producers sync.WaitGroup
	text := strings.Repeat("x", 4000)
	for p := range 24 {
		in := s.instances[p%len(s.instances)]
		producers.Go(func() {
			pace := time.NewTicker(200 * time.Millisecond)
			defer pace.Stop()
			for i := 0; ctx.Err() == nil; i++ {
				to := fmt.Sprint(p, "-", i)
				status := s.request(in, "POST", api+"/queues/mailer/mail", fmt.Sprintf(`{"To":%q,"Text":%q}`, to, text), nil)
				switch status {
				case http.StatusCreated:
					s.provider.expect(to)
				case http.StatusInsufficientStorage:
					s.refused.Add(1)
				}
				if status != http.StatusCreated || s.provider.up.Load() {
					<-pace.C
				}
			}
		})
	}
	return func() {
		cancel()
		producers.Wait()
	}
}

// await waits until done. It fails if an instance exits, or takes more than its memory.
func (s *service) await(what string, done func() bool) {
	s.t.Helper()
	poll := time.NewTicker(200 * time.Millisecond)
	defer poll.Stop()
	for deadline := time.Now().Add(2 * testproc.Timeout); ; <-poll.C {
		for _, in := range s.instances {
			select {
			case <-in.process.Done():
				log, _ := os.ReadFile(in.log)
				s.t.Fatalf("%s has exited before %s:\n%s", in.addr, what, log[max(len(log)-4000, 0):])
			default:
			}
			if peak := in.peakMemory(); peak > containerLimit {
				s.t.Fatalf("%s took %d MiB before %s, want at most %d", in.addr, peak>>20, what, containerLimit>>20)
			}
		}
		if done() {
			s.t.Logf("%5.1f s: %s", time.Since(s.began).Seconds(), what)
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("timed out before %s; -artifacts keeps the instances' logs", what)
		}
	}
}

func (s *service) awaitAnswer(in *instance, method, path, body string) {
	s.t.Helper()
	s.await(fmt.Sprint(in.addr, " answers ", method, " ", path, " ", body), func() bool {
		return s.request(in, method, path, body, nil)/100 == 2
	})
}

// checkUsable fails unless locks, the schedule and the queue's controls work.
func (s *service) checkUsable() {
	s.t.Helper()
	for _, in := range s.instances {
		s.awaitAnswer(in, "POST", "/lock", "")
	}
	in, began := s.instances[0], time.Now()
	s.await("the schedule has ticked three times", func() bool {
		var status struct{ Last time.Time }
		s.request(in, "GET", api+"/schedules/mailer/report", "", &status)
		return status.Last.Sub(began) > 2*time.Second
	})
	s.awaitAnswer(in, "PATCH", api+"/queues/mailer/mail", `{"paused": true}`)
	s.awaitAnswer(in, "PATCH", api+"/queues/mailer/mail", `{"paused": false}`)
}

func (s *service) checkPeak(in *instance) {
	s.t.Helper()
	peak := in.peakMemory()
	if peak == 0 || peak > containerLimit {
		s.t.Errorf("%s took %d MiB, want some, and at most %d", in.addr, peak>>20, containerLimit>>20)
	}
	s.t.Logf("the peak of %s is %d MiB", in.addr, peak>>20)
}

// peakMemory returns the most resident bytes that the process has had, or 0 if it has exited.
func (in *instance) peakMemory() (bytes int64) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", in.process.Pid()))
	_, line, _ := strings.Cut(string(status), "VmHWM:")
	fmt.Sscan(line, &bytes)
	return bytes << 10
}
