// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
)

// build compiles the program on a page, from "package main" on, that contains
// part.
func build(t *testing.T, page, part string, instead ...string) string {
	t.Helper()
	for _, b := range blocks(t) {
		if b.page != page || !strings.HasPrefix(b.text, "package main\n") || !strings.Contains(b.text, part) {
			continue
		}
		return buildText(t, b.text, instead...)
	}
	t.Fatalf("%s has no program with %s", page, part)
	return ""
}

func buildText(t *testing.T, text string, instead ...string) string {
	t.Helper()
	source := filepath.Join(t.TempDir(), "main.go")
	must(t, os.WriteFile(source, []byte(strings.NewReplacer(instead...).Replace(text)), 0o600))
	return testproc.Build(t, source)
}

// Every program in the guides compiles as shown. The tutorial's has several
// files, and tests of its own.
func TestProgramsAreBuilt(t *testing.T) {
	testsize.LongOnly(t, "it links every program")
	t.Parallel()
	programs := 0
	for _, b := range blocks(t) {
		if strings.HasPrefix(b.text, "package main\n") && b.language == "go" && b.page != tutorial {
			build(t, b.page, b.text)
			programs++
		}
	}
	if programs < 3 {
		t.Errorf("there are %d programs, want at least 3", programs)
	}
}

// The job in README.md runs on one of three instances, and moves to another
// when that one stops.
func TestReadmeJobFailsOver(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux routes all of 127.0.0.0/8 by default")
	}
	testsize.LongOnly(t, "it starts three processes")
	t.Parallel()
	own := ownNet + "1:"
	program := buildText(t, codeOf(t, "../../../examples/lock/main.go"), "127.0.0.1:", own)
	dir := t.TempDir()
	running := map[string]*testproc.Process{}
	for _, id := range []string{"7001", "7002", "7003"} {
		cmd := exec.Command(program, "-port", id)
		cmd.Dir = dir
		running[id] = testproc.Start(t, cmd)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*testproc.Timeout)
	defer cancel()
	for len(running) > 1 { // the last one has no quorum
		var id string
		anyOne := slices.Collect(maps.Values(running))[0]
		must(t, anyOne.Await(ctx, func() bool {
			for id = range running {
				if running[id].Stdout() != "" {
					return true
				}
			}
			return false
		}))
		if line := running[id].Line(t); line != id+" runs the job" {
			t.Fatalf("%s says %q, while %d run; want %q", id, line, len(running), id+" runs the job")
		}
		if code := running[id].Stop(t, syscall.SIGTERM); code != 0 {
			t.Fatalf("%s: exit code %d, want 0", id, code)
		}
		delete(running, id)
	}
}

// Three processes share the jobs of a run and exit, twice on the same directories.
func TestBatchJobEndsAndRunsAgain(t *testing.T) {
	testsize.LongOnly(t, "it starts six processes")
	t.Parallel()
	const jobs = 30
	program, dir := testproc.Build(t, "testdata/batch"), t.TempDir()
	addrs := []string{testproc.FreeAddr(t), testproc.FreeAddr(t), testproc.FreeAddr(t)}
	for _, run := range []string{"first", "second"} {
		var processes []*testproc.Process
		for i, adds := range []int{0, jobs, 0} {
			processes = append(processes, testproc.Start(t, exec.Command(program,
				filepath.Join(dir, fmt.Sprint(i)), addrs[i], strings.Join(addrs, " "), run, fmt.Sprint(adds))))
		}
		var done, want []string
		for _, p := range processes {
			if code := p.Wait(t); code != 0 {
				t.Fatalf("%s run: exit code %d, want 0: %s", run, code, p)
			}
			done = append(done, strings.Fields(p.Stdout())...)
		}
		for i := range jobs {
			want = append(want, fmt.Sprint(run, i))
		}
		if !slices.Equal(slices.Sorted(slices.Values(done)), slices.Sorted(slices.Values(want))) {
			t.Errorf("%s run: the jobs %q are done, want each of %d once", run, done, jobs)
		}
	}
}

// The programs to deploy answer their probes before there is a quorum, and exit when
// their member stops by itself.
func TestDeployedProgramsFollowTheirMember(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux routes all of 127.0.0.0/8 by default")
	}
	testsize.LongOnly(t, "it starts nine processes")
	t.Parallel()
	for host, program := range map[string]string{
		ownNet + "201": testproc.Build(t, "../../../examples/service"),
		ownNet + "202": build(t, "docs/kubernetes.md", "admin.Handler"),
		ownNet + "203": build(t, "docs/deploy.md", "admin.Handler",
			`Dir: "/var/lib/app/zk"`, `ID: os.Getenv("ZK_ID"), Dir: os.Getenv("ZK_DIR")`,
			`"0.0.0.0:7000"`, `os.Getenv("ZK_ADDR")`, `"0.0.0.0:8080"`, `os.Getenv("WEB_ADDR")`,
			`"a.example:7000 b.example:7000 c.example:7000"`, `os.Getenv("ZK_DISCOVER")`,
			"&admin.Handler{Member: m}", `http.StripPrefix("/zk", &admin.Handler{Member: m, Auth: admin.Local(admin.Operate)})`),
	} {
		secret := rand.Text() + rand.Text()
		start := func(i int) *testproc.Process {
			cmd := exec.Command(program)
			cmd.Env = append(os.Environ(), "ZK_DIR="+t.TempDir(), "ZK_SECRET="+secret, "ZK_ADMIN=password",
				fmt.Sprint("ZK_ID=m", i), fmt.Sprint("ZK_ADDR=", host, ":700", i), fmt.Sprint("WEB_ADDR=", host, ":808", i),
				fmt.Sprintf("ZK_DISCOVER=%s:7000 %[1]s:7001 %[1]s:7002", host))
			return testproc.Start(t, cmd)
		}
		await := func(method, path string, want int) {
			t.Helper()
			req, err := http.NewRequest(method, "http://root:password@"+host+":8080/zk/"+path, nil)
			must(t, err)
			req.Close = true
			for deadline := time.Now().Add(testproc.Timeout); ; time.Sleep(20 * time.Millisecond) {
				resp, err := http.DefaultClient.Do(req)
				if err == nil && resp.Body.Close() == nil && resp.StatusCode == want {
					return
				}
				if time.Now().After(deadline) {
					t.Fatalf("%s: %s: got %v, %v, want status %d", program, path, resp, err, want)
				}
			}
		}
		first := start(0)
		await("GET", "livez", http.StatusOK)
		await("GET", "readyz", http.StatusServiceUnavailable)
		second, third := start(1), start(2)
		await("GET", "readyz", http.StatusOK)
		await("DELETE", "api/v1/members/m2", http.StatusNoContent)
		if code := third.Wait(t); code == 0 || !strings.Contains(third.Stderr(), "removed") {
			t.Errorf("a removed member's program ends with %d, want a failure that says why: %s", code, third)
		}
		if code := first.Stop(t, syscall.SIGTERM); code != 0 {
			t.Errorf("after SIGTERM: exit code %d, want 0: %s", code, first)
		}
		second.Kill()
	}
}
