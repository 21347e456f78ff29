// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/testproc"
	"golang.org/x/sys/unix"
)

// withServer gives a parallel test a server of its own.
func withServer(t *testing.T) (addr string) {
	t.Parallel()
	_, addr = serve(t)
	useServers(t, addr)
	return addr
}

// commandIn is command, with dir as its working and temporary directory.
func commandIn(t *testing.T, dir string, args ...string) *exec.Cmd {
	cmd := command(t, args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "TMPDIR="+dir, "ZKCTL_HISTORY=history", "TERM=xterm")
	return cmd
}

// dirWith returns a new directory with one file.
func dirWith(t *testing.T, name, text string) string {
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	return dir
}

// ptyProcess is a run of the program that has a terminal of its own.
type ptyProcess struct {
	*testproc.Process
	*terminal
	tty *os.File
}

func startOnPty(t *testing.T, cmd *exec.Cmd) ptyProcess {
	master, tty := openTerminal(t)
	must(t, unix.IoctlSetWinsize(int(tty.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 30, Col: 100}))
	screen := &terminal{t: t, in: master}
	go io.Copy(screen, master)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = tty, tty, tty
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	return ptyProcess{testproc.Start(t, cmd), screen, tty}
}

func (p ptyProcess) shows(text string) {
	p.t.Helper()
	p.screen(func(screen string) bool { return strings.Contains(screen, text) })
}

func (p ptyProcess) localModes() uint32 {
	mode, err := unix.IoctlGetTermios(int(p.tty.Fd()), unix.TCGETS)
	must(p.t, err)
	return mode.Lflag
}

// awaitPrompt waits until the line editor takes Ctrl-C as a key.
func (p ptyProcess) awaitPrompt() {
	p.t.Helper()
	p.prompt()
	eventually(p.t, "the line editor reads", func() bool { return p.localModes()&unix.ISIG == 0 })
}

// wantExit checks the exit code, and that the terminal works as before.
func (p ptyProcess) wantExit(want int) {
	p.t.Helper()
	const usual = unix.ECHO | unix.ICANON | unix.ISIG
	if code := p.Wait(p.t); code != want || p.localModes()&usual != usual {
		p.t.Errorf("exit code %d, terminal modes %#x, want %d and %#x", code, p.localModes()&usual, want, usual)
	}
}

const ctrlC = "\x03"

// namedPipe makes the pipe "fifo" in dir, and holds both of its ends.
func namedPipe(t *testing.T, dir string) *os.File {
	name := filepath.Join(dir, "fifo")
	must(t, unix.Mkfifo(name, 0o600))
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}

// unread returns how many bytes are in a pipe.
func unread(t *testing.T, pipe *os.File) int {
	n, err := unix.IoctlGetInt(int(pipe.Fd()), unix.TIOCINQ)
	must(t, err)
	return n
}

func wantFiles(t *testing.T, dir string, want int) {
	t.Helper()
	if files, err := os.ReadDir(dir); len(files) != want {
		t.Errorf("the directory has %v, %v, want %d files", files, err, want)
	}
}

// The step after one that was cut short does not run, and the session is closed.
func TestInterruptEndsScript(t *testing.T) {
	for step, shows := range map[string]string{
		"backup --rate 1 old.gz /old": "znodes listed",
		"deleteall /old":              "[y/N]",
		"set /old @fifo":              "/guard",
		"backup fifo /old":            "/guard",
		"lock /old/0 echo no":         "/guard",
		"migrate --follow --rate 1 --from SERVER/old --yes /": "znodes listed",
	} {
		t.Run(step, func(t *testing.T) {
			step := strings.ReplaceAll(step, "SERVER", withServer(t))
			var tree strings.Builder
			for i := range 400 { // at --rate 1 they take most of a minute to list
				fmt.Fprintf(&tree, `{"path": "/old/%d"}`+"\n", i)
			}
			zkctl(t, tree.String(), "import", "-").want(t, 0, "")
			if strings.HasPrefix(step, "lock") {
				start(t, "lock", "/old/0", "sh", "-c", "echo held; exec sleep 100").line()
			}
			dir := dirWith(t, "script", "create -e /guard\n"+step+"\ndeleteall --yes /old\n")
			must(t, unix.Mkfifo(filepath.Join(dir, "fifo"), 0o600))
			cmd := commandIn(t, dir, "-f", "script")
			p := startOnPty(t, cmd)
			p.shows(shows)
			p.types(ctrlC, "")
			p.Wait(t)
			// "/guard" shows before the step begins, and between two commands zkctl dies of the signal.
			if status := cmd.ProcessState.Sys().(syscall.WaitStatus); shows != "/guard" || status.Signal() != syscall.SIGINT {
				p.wantExit(exit.Interrupted)
			}
			zkctl(t, "", "ls", "/").want(t, 0, "old\nzookeeper\n")
			wantFiles(t, dir, 2)
		})
	}
}

func TestSignalEndsWaitForInput(t *testing.T) {
	withServer(t)
	zkctl(t, "", "create", "/a", "on").want(t, 0, "/a\n")
	for i, args := range []string{
		"", "set /a -", "set /a @/dev/stdin", "create /b @fifo", "queue enqueue /a -", "restore -", "import fifo",
		"digest", "-f fifo", "inspect fifo", "inspect --log fifo", "recover fifo new", "--auth @fifo ls /",
		"--ca fifo status", "reconfig --file fifo", "migrate --from-config fifo", "serve --config fifo",
	} {
		t.Run(args, func(t *testing.T) {
			dir := t.TempDir()
			pipe := namedPipe(t, dir)
			cmd := commandIn(t, dir, strings.Fields(args)...)
			cmd.Stdin = pipe
			p := testproc.Start(t, cmd)
			io.WriteString(pipe, "delete /a") // the start of a line, which must not run
			eventually(t, "it reads", func() bool { return unread(t, pipe) == 0 })
			if code := p.Stop(t, []os.Signal{sigterm, os.Interrupt}[i%2]); code != exit.Interrupted {
				t.Errorf("exit code %d, want %d", code, exit.Interrupted)
			}
			wantFiles(t, dir, 1)
		})
	}
	zkctl(t, "", "get", "/a").want(t, 0, "on\n")
}

// bash goes on with its own script, unless the program has died of the interrupt.
func TestInterruptBetweenCommandsKillsAfterCleanup(t *testing.T) {
	withServer(t)
	dir := t.TempDir()
	pipe := namedPipe(t, dir)
	cmd := commandIn(t, dir)
	cmd.Stdin = pipe
	p := testproc.Start(t, cmd)
	io.WriteString(pipe, "create -e /a\n")
	p.Line(t)
	io.WriteString(pipe, "create /b")
	eventually(t, "it reads", func() bool { return unread(t, pipe) == 0 })
	p.Stop(t, os.Interrupt)
	if status := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signal() != syscall.SIGINT {
		t.Errorf("it has ended with %v, want SIGINT", cmd.ProcessState)
	}
	zkctl(t, "", "ls", "/").want(t, 0, "zookeeper\n")
}

// The check would reach the last line, and reject it.
func TestSignalEndsCheckOfScript(t *testing.T) {
	t.Parallel()
	dir := dirWith(t, "script", strings.Repeat("get /a\n", 500_000)+"nonsense\n")
	script, err := os.Open(filepath.Join(dir, "script"))
	must(t, err)
	defer script.Close()
	cmd := commandIn(t, dir)
	cmd.Stdin = script
	p := testproc.Start(t, cmd)
	eventually(t, "it has read the script", func() bool { return unread(t, script) == 0 })
	if code := p.Stop(t, sigterm); code != exit.Interrupted {
		t.Errorf("exit code %d, want %d", code, exit.Interrupted)
	}
}

func TestSignalEndsWaitForFullPipe(t *testing.T) {
	withServer(t)
	zkctl(t, strings.Repeat("x", 100_000), "create", "/big", "-").want(t, 0, "/big\n")
	for _, args := range []string{"get /big", "export", "backup -", "backup fifo"} {
		t.Run(args, func(t *testing.T) {
			dir := t.TempDir()
			pipe := namedPipe(t, dir)
			size, err := unix.FcntlInt(pipe.Fd(), unix.F_SETPIPE_SZ, 1)
			must(t, err)
			cmd := commandIn(t, dir, strings.Fields(args)...)
			cmd.Stdout = pipe
			p := testproc.Start(t, cmd)
			eventually(t, "the pipe is full", func() bool { return unread(t, pipe) == size })
			if code := p.Stop(t, sigterm); code != exit.Interrupted {
				t.Errorf("exit code %d, want %d", code, exit.Interrupted)
			}
		})
	}
}

// Half an answer is no success, and no sign that the server is down.
func TestSignalFailsCommandWithPartialResult(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"status", "sessions", "4lw mntr"} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		defer l.Close()
		p := start(t, append(strings.Fields(args), "--server", l.Addr().String())...)
		nc, err := l.Accept()
		must(t, err)
		defer nc.Close()
		io.WriteString(nc, "Mode: lea")
		io.ReadFull(nc, make([]byte, 4))
		if code := p.end(os.Interrupt); code != exit.Interrupted || p.Stdout() != "" {
			t.Errorf("%s: exit code %d, printed %q, want %d and nothing", args, code, p.Stdout(), exit.Interrupted)
		}
	}
}

// A script goes on after a command that is meant to end at an interrupt, or
// whose child handles it. It ends if that child fails.
func TestScriptGoesOnAfterExpectedInterrupt(t *testing.T) {
	const child = `trap "$1" INT; echo running; while :; do sleep 0.01; done`
	for name, c := range map[string]struct {
		step, editor, shows string
		code                int
		data                string
	}{
		"watch":        {step: "watch /", shows: "watching", data: "old"},
		"top":          {step: "top --every 100ms", shows: "SERVER", data: "old"},
		"migrate":      {step: "migrate --yes --follow --from SOURCE /app", shows: "following", data: "old"},
		"lock":         {step: "lock /a sh -c '" + child + "' sh 'exit 0'", shows: "running", data: "old"},
		"lock fails":   {step: "lock /a sh -c '" + child + "' sh 'exit 7'", shows: "running", code: 7, data: "old"},
		"editor":       {step: "edit /a", editor: `echo new >"$2"; exit 0`, shows: "running", data: "new"},
		"editor fails": {step: "edit /a", editor: "exit 1", shows: "running", code: exit.Usage, data: "old"},
	} {
		t.Run(name, func(t *testing.T) {
			withServer(t)
			if name == "migrate" {
				_, source := serve(t)
				zkctl(t, "", "--server", source, "create", "/app").want(t, 0, "/app\n")
				c.step = strings.ReplaceAll(c.step, "SOURCE", source)
			}
			dir := dirWith(t, "script", "create /a old\ncreate /gate\n"+c.step+"\ndelete /gate\n")
			cmd := commandIn(t, dir, "-f", "script")
			cmd.Env = append(cmd.Env, "VISUAL=sh -c '"+child+"' sh '"+c.editor+"'")
			p := startOnPty(t, cmd)
			p.shows(c.shows)
			p.types(ctrlC, "")
			p.wantExit(c.code)
			if lifted := zkctl(t, "", "stat", "/gate").code == exit.NoNode; lifted != (c.code == 0) {
				t.Errorf("the last step has run: %v, want %v", lifted, c.code == 0)
			}
			zkctl(t, "", "get", "/a").want(t, 0, c.data+"\n")
			wantFiles(t, dir, 1)
		})
	}
}

func TestLockOutlastsInterruptOfItsCommand(t *testing.T) {
	withServer(t)
	p := startOnPty(t, command(t, "lock", "/db", "sh", "-c",
		`trap 'echo canceled' INT; trap 'exit 0' TERM; echo running; while :; do sleep 0.01; done`))
	p.shows("running")
	p.types(ctrlC, "canceled")
	zkctl(t, "", "lock", "--try", "/db", "echo", "no").want(t, exit.NodeExists, "")
	must(t, p.Signal(sigterm))
	p.wantExit(0)
}

// A service that stops cleanly at SIGTERM is a success, unless a step is skipped.
func TestScriptSucceedsIfItsLastCommandStopsCleanly(t *testing.T) {
	withServer(t)
	const unit = "addauth digest ops:password\n" +
		`lock /service sh -c 'trap "exit 0" TERM; echo running; while :; do sleep 0.01; done'` + "\n"
	for script, want := range map[string]int{unit: 0, unit + "create /never\n": exit.Interrupted} {
		for _, args := range [][]string{{"-f", "script"}, nil} {
			cmd := commandIn(t, dirWith(t, "script", script), args...)
			cmd.Stdin = strings.NewReader(script)
			p := testproc.Start(t, cmd)
			p.Line(t)
			if code := p.Stop(t, sigterm); code != want {
				t.Errorf("%v with %q: exit code %d, want %d", args, script, code, want)
			}
		}
	}
	zkctl(t, "", "stat", "/never").want(t, exit.NoNode, "")
}

// The shell outlives interrupts, and loses no line to them. Both quit and SIGTERM
// close its session, save its history and restore its terminal.
func TestShellOutlivesInterruptsAndCleansUp(t *testing.T) {
	for end, code := range map[string]int{"quit": 0, "SIGTERM": exit.Interrupted} {
		t.Run(end, func(t *testing.T) {
			withServer(t)
			zkctl(t, strings.Repeat("x", 500_000), "create", "/big", "-").want(t, 0, "/big\n")
			dir := t.TempDir()
			pipe := namedPipe(t, dir)
			p := startOnPty(t, commandIn(t, dir))
			p.awaitPrompt()
			p.enters("create -e /on-duty", "\n/on-duty\r\n")
			p.types("backup fifo\r", "")
			eventually(t, "the backup has begun", func() bool { return unread(t, pipe) > 0 })
			p.types(ctrlC, "zk> ")
			p.awaitPrompt()
			p.types("deleteall /big\r", "[y/N]")
			must(t, p.Signal(os.Interrupt))
			p.prompt()
			p.enters("ls /", "big\r\non-duty\r\n")
			p.awaitPrompt()
			if end == "quit" {
				p.types("quit\r", "")
			} else {
				must(t, p.Signal(sigterm))
			}
			p.wantExit(code)
			if history := read(t, filepath.Join(dir, "history")); !strings.Contains(history, "ls /\n") {
				t.Errorf("the history is %q, want \"ls /\" in it", history)
			}
			zkctl(t, "", "ls", "/").want(t, 0, "big\nzookeeper\n")
		})
	}
}

func TestAnotherInterruptEndsWaitForStalledServer(t *testing.T) {
	t.Parallel()
	server, addr := serve(t)
	cmd := command(t, "--server", addr, "watch", "/")
	p := &process{testproc.Start(t, cmd), t}
	p.awaitStderr("watching")
	must(t, server.Signal(syscall.SIGSTOP))
	defer server.Signal(syscall.SIGCONT)
	must(t, unix.Waitid(unix.P_PID, server.Pid(), new(unix.Siginfo), unix.WSTOPPED, nil))
	eventually(t, "it ends", func() bool { return p.Signal(os.Interrupt) != nil })
	p.Wait(t)
	if status := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signal() != syscall.SIGINT {
		t.Errorf("it has ended with %v, want SIGINT", cmd.ProcessState)
	}
}

// sh starts a background job with SIGINT ignored. Its trap for Ctrl-C may still have commands for it.
func TestBackgroundScriptIgnoresInterruptBetweenCommands(t *testing.T) {
	addr := withServer(t)
	pipe := namedPipe(t, t.TempDir())
	cmd := exec.Command("sh", "-c", `trap '' INT; exec "$@"`, "sh", program, "--server", addr)
	cmd.Stdin = pipe
	p := &process{testproc.Start(t, cmd), t}
	for _, line := range []string{"create /gate", "delete /gate", "watch /"} {
		io.WriteString(pipe, line)
		eventually(t, "it reads", func() bool { return unread(t, pipe) == 0 })
		must(t, p.Signal(os.Interrupt))
		io.WriteString(pipe, "\n")
		eventually(t, "it reads on", func() bool { return unread(t, pipe) == 0 })
	}
	p.awaitStderr("watching")
	if code := p.end(os.Interrupt); code != exit.Interrupted {
		t.Errorf("exit code %d, want %d", code, exit.Interrupted)
	}
	zkctl(t, "", "stat", "/gate").want(t, exit.NoNode, "")
}

// The user resumes with --after, and would never see the rest of that transaction.
func TestSignalLetsWatchFinishTransaction(t *testing.T) {
	t.Parallel()
	m, addr := embed(t)
	out, pipe, err := os.Pipe()
	must(t, err)
	defer out.Close()
	_, err = unix.FcntlInt(pipe.Fd(), unix.F_SETPIPE_SZ, 1)
	must(t, err)
	cmd := command(t, "--server", addr, "watch", "/")
	cmd.Stdout = pipe
	p := &process{testproc.Start(t, cmd), t}
	pipe.Close()
	p.awaitStderr("watching")
	var ops []zk.Op
	for i := range 500 {
		ops = append(ops, zk.OpCreate(fmt.Sprintf("/%0500d", i), nil, 0))
	}
	s, err := m.Session(t.Context())
	must(t, err)
	_, err = s.Txn(t.Context(), ops...)
	must(t, err)
	eventually(t, "it prints", func() bool { return unread(t, out) > 0 })
	must(t, p.Signal(sigterm))
	printed, err := io.ReadAll(iotest.OneByteReader(out))
	must(t, err)
	if n, code := strings.Count(string(printed), "created"), p.Wait(t); n != len(ops) || code != exit.Interrupted {
		t.Errorf("%d changes and exit code %d, want %d and %d", n, code, len(ops), exit.Interrupted)
	}
}
