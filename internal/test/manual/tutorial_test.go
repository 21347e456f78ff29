// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
)

const tutorial = "docs/tutorial.md"

// tutorialFiles returns the files that the tutorial tells its reader to save.
func tutorialFiles(t *testing.T) map[string]string {
	t.Helper()
	page, err := os.ReadFile("../../../" + tutorial)
	must(t, err)
	files := map[string]string{}
	saved := regexp.MustCompile("(?ms)`(\\w+\\.go)`[^\n]*:\n\n```go\n(.*?)^```$")
	for _, file := range saved.FindAllStringSubmatch(string(page), -1) {
		files[file[1]] = file[2]
	}
	if shown := strings.Count(string(page), "```go\n"); shown != len(files) {
		t.Errorf("the tutorial names a file for %d blocks of Go, want all %d", len(files), shown)
	}
	return files
}

// tutorialBlock returns the tutorial's block that begins with prefix.
func tutorialBlock(t *testing.T, prefix string) string {
	t.Helper()
	for _, b := range blocks(t) {
		if b.page == tutorial && strings.HasPrefix(b.text, prefix) {
			return b.text
		}
	}
	t.Fatalf("the tutorial has no block that begins with %q", prefix)
	return ""
}

// The tutorial shows every file of examples/tutorial, whose test runs them.
func TestTutorialShowsItsExample(t *testing.T) {
	names, err := filepath.Glob("../../../examples/tutorial/*.go")
	must(t, err)
	shown := tutorialFiles(t)
	for _, name := range names {
		base := filepath.Base(name)
		if base == "main_leak_test.go" {
			continue
		}
		text, err := os.ReadFile(name)
		must(t, err)
		_, code, _ := strings.Cut(string(text), "\npackage main\n")
		if want := "package main\n" + code; shown[base] != want {
			t.Errorf("for %s the tutorial shows\n%s\nwant\n%s", base, shown[base], want)
		}
		delete(shown, base)
	}
	if len(shown) > 0 {
		t.Errorf("the tutorial shows %q, want only the files of examples/tutorial", slices.Sorted(maps.Keys(shown)))
	}
}

// The tutorial's program, built from the page alone, does what the page says:
// alone, and as three instances.
func TestTutorialCommandsWork(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux routes all of 127.0.0.0/8 by default")
	}
	testsize.LongOnly(t, "it starts four processes")
	_, noCurl := exec.LookPath("curl")
	testkit.Need(t, noCurl)
	t.Parallel()
	host := ownNet + "7:"
	here := strings.NewReplacer("127.0.0.1:", host).Replace
	dir := t.TempDir()
	build := []string{"build", "-o", filepath.Join(dir, "mailer")}
	for name, text := range tutorialFiles(t) {
		if !strings.HasSuffix(name, "_test.go") {
			must(t, os.WriteFile(filepath.Join(dir, name), []byte(here(text)), 0o600))
			build = append(build, filepath.Join(dir, name))
		}
	}
	shell{t: t}.run("go", build...)

	// try starts the instances, sends the requests, and awaits the log lines.
	try := func(commands string) (running []*testproc.Process) {
		for _, command := range regexp.MustCompile(`(?m)^\./mailer .*`).FindAllString(here(commands), -1) {
			cmd := exec.Command("sh", "-c", "exec "+command)
			cmd.Dir = dir
			running = append(running, testproc.Start(t, cmd))
		}
		awaitLog(t, running, "leading, with 0 mails in the queue")
		awaitLog(t, running[:1], "console: ")
		link := regexp.MustCompile(`console: (http://root:(\w+)@\S+)`).FindStringSubmatch(running[0].Stderr())
		awaitScheduled(t, link[1])
		// The pause stands for the reader's typing, during which all instances
		// learn the greeting.
		requests := strings.ReplaceAll(here(tutorialBlock(t, "curl ")), "\ncurl", "\nsleep 0.5\ncurl")
		shell{t: t, env: []string{"no_proxy=*"}}.run("sh", "-ec", strings.ReplaceAll(requests, "PASSWORD", link[2]))
		for line := range strings.Lines(tutorialBlock(t, "mail to ")) {
			awaitLog(t, running, line)
		}
		return running
	}
	stop := func(p *testproc.Process) {
		if code := p.Stop(t, syscall.SIGTERM); code != 0 {
			t.Fatalf("exit code %d, want 0: %s", code, p)
		}
	}
	stop(try(tutorialBlock(t, "go mod tidy"))[0])
	three := try(tutorialBlock(t, "./mailer -dir"))
	leader := awaitLog(t, three, "leading")
	stop(three[leader])
	awaitLog(t, slices.Delete(three, leader, leader+1), "leading")
}

// awaitLog returns the index of the process that has logged text.
func awaitLog(t *testing.T, running []*testproc.Process, text string) (index int) {
	t.Helper()
	testkit.Poll(10*time.Millisecond, testproc.Timeout)(t, "want the log line "+text, func() bool {
		index = slices.IndexFunc(running, func(p *testproc.Process) bool { return strings.Contains(p.Stderr(), text) })
		return index >= 0
	})
	return index
}

// awaitScheduled returns once the instance with that console knows the nightly job.
func awaitScheduled(t *testing.T, console string) {
	t.Helper()
	client := http.Client{Timeout: testproc.Timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	testkit.Poll(10*time.Millisecond, testproc.Timeout)(t, "want the nightly job", func() bool {
		resp, err := client.Get(console + "api/v1/schedules/mailer/report")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
}
