// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/recipes"
)

func TestMain(m *testing.M) {
	testproc.RunRole()
	goleak.VerifyTestMain(m)
}

// instanceArgs start the service with jobs that print what they do.
type instanceArgs struct {
	options
	Hang bool // the first attempt at a report does not return
}

var instanceCommand = testproc.Role("service", func(a instanceArgs) error {
	report := func(ctx context.Context, tick *recipes.Tick) (string, error) {
		fmt.Printf("report %d attempt %d token %d\n", tick.Time.UnixMilli(), tick.Attempt, tick.Token())
		if a.Hang && tick.Attempt == 1 {
			<-ctx.Done()
			return "", ctx.Err()
		}
		return makeReport(ctx, tick)
	}
	deliver := func(ctx context.Context, job *recipes.Message[mail]) error {
		fmt.Printf("mail to %s attempt %d\n", job.Value.To, job.Deliveries())
		switch {
		case job.Value.To == "poison":
			os.Exit(3)
		case job.Value.To == "slow@example.com" && job.Deliveries() == 1:
			<-ctx.Done()
			return ctx.Err()
		}
		return send(ctx, job)
	}
	return run(a.options, jobs{recipes.Every(500 * time.Millisecond), report, deliver})
})

var parseCommand = testproc.Role("parse", func(struct{}) error {
	_, err := parseOptions()
	return err
})

// instance is one slot in a fleet, across restarts of its process.
type instance struct {
	args      instanceArgs
	processes []*testproc.Process // the last is the current one

	// A request holds balancer for reading. Locking it therefore takes the
	// instance out of the load balancer, once its requests have completed.
	balancer sync.RWMutex
}

// fleet is a service of real processes.
type fleet struct {
	t         *testing.T
	client    *http.Client
	instances []*instance
}

// startFleet starts n instances, and waits until all are ready. A single
// instance runs standalone.
func startFleet(t *testing.T, n int, hang bool) *fleet {
	f := &fleet{t: t, client: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: testproc.Timeout}}
	members := []string{testproc.FreeAddr(t), testproc.FreeAddr(t), testproc.FreeAddr(t)}
	for _, addr := range members[:n] {
		o := options{Web: testproc.FreeAddr(t), Addr: addr, Dir: t.TempDir(), Discover: strings.Join(members, " "), Standalone: n == 1}
		o.Password = rand.Text()
		f.instances = append(f.instances, &instance{args: instanceArgs{o, hang}})
	}
	for _, in := range f.instances {
		f.start(in)
	}
	for _, in := range f.instances {
		f.awaitPage(in, "/zk/readyz", "")
	}
	return f
}

func (f *fleet) start(in *instance) {
	in.processes = append(in.processes, testproc.Start(f.t, instanceCommand(in.args)))
}

func (in *instance) process() *testproc.Process { return in.processes[len(in.processes)-1] }

// call returns the response's body, and an error unless its status is 2xx.
func (f *fleet) call(in *instance, method, path, body string) (string, error) {
	req, err := http.NewRequest(method, "http://"+in.args.Web+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	req.Header.Set("Content-Type", "application/json")
	req.SetBasicAuth("root", in.args.Password)
	resp, err := f.client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode/100 != 2 {
		err = fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, answer)
	}
	return string(answer), err
}

func (f *fleet) mustCall(in *instance, method, path, body string) string {
	f.t.Helper()
	answer, err := f.call(in, method, path, body)
	if err != nil {
		f.t.Fatal(err)
	}
	return answer
}

// await polls until ok returns true.
func (f *fleet) await(what string, ok func() bool) {
	f.t.Helper()
	poll, timeout := time.NewTicker(20*time.Millisecond), time.After(testproc.Timeout)
	defer poll.Stop()
	for !ok() {
		select {
		case <-poll.C:
		case <-timeout:
			f.t.Fatal("timed out waiting for ", what)
		}
	}
}

// awaitPage waits until the response to a GET matches a pattern.
func (f *fleet) awaitPage(in *instance, path, pattern string) {
	f.t.Helper()
	f.await(path+" to match "+pattern, func() bool {
		answer, err := f.call(in, "GET", path, "")
		return err == nil && regexp.MustCompile(pattern).MatchString(answer)
	})
}

// line is a line that a job has printed, with the groups of a pattern.
type line struct {
	by     *instance
	groups []string
}

// printed returns the lines of all processes that match a pattern.
func (f *fleet) printed(pattern string) (lines []line) {
	re := regexp.MustCompile("(?m)^" + pattern + "\n")
	for _, in := range f.instances {
		for _, p := range in.processes {
			for _, groups := range re.FindAllStringSubmatch(p.Stdout(), -1) {
				lines = append(lines, line{in, groups})
			}
		}
	}
	return lines
}

func (f *fleet) awaitLine(pattern string) line {
	f.t.Helper()
	f.await(pattern, func() bool { return len(f.printed(pattern)) > 0 })
	return f.printed(pattern)[0]
}

// restartExited does what a supervisor does.
func (f *fleet) restartExited() {
	for _, in := range f.instances {
		select {
		case <-in.process().Done():
			f.start(in)
		default:
		}
	}
}
