// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bufio"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/testsize"
)

// processTree prints the pids of its supervisor, a child, an orphan, a daemon,
// and a child that ignores SIGTERM.
const processTree = `echo $PPID
sleep 100 & echo $!
(sleep 100 & echo $!)
(setsid sh -c 'echo $$; exec sleep 100' &)
sh -c 'trap "" TERM; echo $$; exec sleep 100'
echo never`

func pidLine(t *testing.T, p *process) int {
	t.Helper()
	pid, err := strconv.Atoi(p.line())
	must(t, err)
	handle, err := os.FindProcess(pid)
	must(t, err)
	t.Cleanup(func() { handle.Kill() })
	return pid
}

func running(pids ...int) bool {
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err == nil && !strings.Contains(string(stat), ") Z ") { // a zombie has ended
			return true
		}
	}
	return false
}

// However a lock is lost, every process of its command stops.
func TestLostLockStopsTree(t *testing.T) {
	testsize.LongOnly(t, "it waits for sessions to expire in real time")
	onEachServer(t, testLostLock)
}

func testLostLock(t *testing.T, server testServer) {
	ways := []string{"znode-deleted", "session-killed", "killed", "stopped", "supervisor-killed"}
	runAtOnce(t, ways, func(t *testing.T, how string) {
		if how == "session-killed" && server.console == "" {
			t.Skip("only a console can kill a session")
		}
		path := "/" + how
		holder := start(t, "lock", lockTimeout, path, "sh", "-c", processTree)
		supervisor := pidLine(t, holder)
		pids := []int{pidLine(t, holder), pidLine(t, holder), pidLine(t, holder), pidLine(t, holder)}
		znode := path + "/" + strings.TrimSpace(zkctl(t, "", "ls", path).out)
		switch how {
		case "znode-deleted":
			zkctl(t, "", "delete", znode).want(t, 0, "")
			eventually(t, "the command stops", func() bool { return !running(pids...) })
		case "session-killed":
			_, owner, _ := strings.Cut(zkctl(t, "", "stat", znode).out, "ephemeralOwner = ")
			url := "http://" + strings.Trim(strings.TrimPrefix(server.console, "http://"), "/") + "/api/v1/sessions/"
			r, err := http.NewRequest("DELETE", url+strings.Fields(owner)[0], nil)
			must(t, err)
			r.Close = true
			answer, err := http.DefaultClient.Do(r)
			must(t, err)
			answer.Body.Close()
		case "killed":
			must(t, holder.Signal(os.Kill))
		case "stopped":
			must(t, holder.Signal(syscall.SIGSTOP))
		case "supervisor-killed":
			must(t, syscall.Kill(supervisor, syscall.SIGKILL))
		}
		// The next holder prints the processes that it still finds alive.
		check := "for p in " + strings.Trim(fmt.Sprint(pids), "[]") + "; do grep -s ') [^Z]' /proc/$p/stat; done; :"
		zkctl(t, "", "lock", lockTimeout, path, "sh", "-c", check).want(t, 0, "")
		holder.Signal(syscall.SIGCONT)
		holder.Wait(t)
		want := map[string]int{"killed": -1, "supervisor-killed": exit.Internal}[how]
		if want == 0 {
			want = exit.Expired
		}
		if code := holder.ExitCode(); code != want {
			t.Errorf("exit code %d, want %d", code, want)
		}
	})
}

// The lock outlasts a command's background processes, but not its daemons.
func TestLockWaitsForTree(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	holder := start(t, "lock", "/l", "sh", "-c", `sleep 100 & echo $!
		setsid sh -c 'echo $$; exec sleep 100 >&- 2>&-' &
		exit 42`)
	background, daemon := pidLine(t, holder), pidLine(t, holder)
	holder.awaitStderr("keeping the lock")
	zkctl(t, "", "lock", "--try", "/l", "echo", "no").want(t, exit.NodeExists, "")
	if code := holder.end(sigterm); code != 42 || running(background) || !running(daemon) {
		t.Errorf("exit code %d, background process %v, daemon %v, want 42, false and true", code, running(background), running(daemon))
	}

	// SIGTERM also stops the script's current step.
	holder = start(t, "lock", "/l", "sh", "-c", `sh -c 'echo $$; exec sleep 100 >&- 2>&-'; echo never`)
	step := pidLine(t, holder)
	holder.end(sigterm)
	if running(step) {
		t.Error("the step is still running")
	}
}

// A command under a lock reads its terminal, gets its interrupts, and inherits
// the caller's descriptors.
func TestLockedCommandKeepsTerminal(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	master, terminal := openTerminal(t)
	extra, err := os.Create(filepath.Join(t.TempDir(), "extra"))
	must(t, err)
	defer extra.Close()
	cmd := exec.CommandContext(t.Context(), program, "--server", addr, "lock", "/l", "sh", "-c",
		`trap 'exit 7' INT; read word </dev/tty; echo $word >&3; echo got $word; while :; do sleep 0.01; done`)
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = terminal, terminal, terminal, []*os.File{extra}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	must(t, cmd.Start())
	terminal.Close()
	fmt.Fprintln(master, "hello")
	for lines := bufio.NewScanner(master); lines.Scan() && !strings.Contains(lines.Text(), "got hello"); {
	}
	fmt.Fprint(master, "\x03")
	cmd.Wait()
	if b, _ := os.ReadFile(extra.Name()); string(b) != "hello\n" || cmd.ProcessState.ExitCode() != 7 {
		t.Errorf("it wrote %q, and ended with %v, want \"hello\\n\" and code 7", b, cmd.ProcessState)
	}
}
