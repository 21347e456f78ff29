// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/wire"
	"go.uber.org/goleak"
)

// waitTimeout bounds every wait in these tests. None should take nearly as
// long.
const waitTimeout = 60 * time.Second

// program is the binary that all tests run.
var program string

func TestMain(m *testing.M) {
	if signal.Ignored(os.Interrupt) { // as in a background job; zkctl would inherit that, but not a handler
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
	dir, err := os.MkdirTemp("", "zkctl")
	if err != nil {
		panic(err)
	}
	if program, err = testproc.BuildIn(dir, "../.."); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		os.RemoveAll(dir)
		os.Exit(code)
	}))
}

var must = testkit.Must

// result is the outcome of a run of the program.
type result struct {
	out, err string
	code     int
}

// zkctl runs the program and waits for it to exit.
func zkctl(t *testing.T, stdin string, args ...string) result {
	t.Helper()
	cmd := command(t, args...)
	cmd.Stdin = strings.NewReader(stdin)
	r := testproc.Run(t, cmd)
	return result{r.Stdout, r.Stderr, r.Code}
}

// serversByTest has the $ZK_SERVERS of each running test, by the test's name.
var serversByTest sync.Map

// useServers sets $ZK_SERVERS for the runs of a test and its subtests. Unlike
// t.Setenv it works in parallel tests.
func useServers(t *testing.T, servers string) {
	serversByTest.Store(t.Name(), servers)
	t.Cleanup(func() { serversByTest.Delete(t.Name()) })
}

// command prepares a run of the program in the test's environment.
func command(t *testing.T, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	for name := t.Name(); name != "."; name = path.Dir(name) {
		if servers, ok := serversByTest.Load(name); ok {
			cmd.Env = append(os.Environ(), "ZK_SERVERS="+servers.(string))
			break
		}
	}
	return cmd
}

// process is a run of the program in the background.
type process struct {
	*testproc.Process
	t *testing.T
}

func start(t *testing.T, args ...string) *process {
	t.Helper()
	cmd := command(t, args...)
	cmd.Stdin = strings.NewReader("")
	return &process{testproc.Start(t, cmd), t}
}

// line returns the next line that the program prints.
func (p *process) line() string {
	p.t.Helper()
	return p.Line(p.t)
}

// awaitStderr waits until the standard error contains text.
func (p *process) awaitStderr(text string) {
	p.t.Helper()
	eventually(p.t, text, func() bool { return strings.Contains(p.Stderr(), text) })
}

// end sends a signal and returns the exit code.
func (p *process) end(s os.Signal) int {
	p.t.Helper()
	return p.Stop(p.t, s)
}

// field returns the value of key=value in a line.
func field(t *testing.T, line, key string) string {
	t.Helper()
	for w := range strings.FieldsSeq(line) {
		if v, ok := strings.CutPrefix(w, key+"="); ok {
			return v
		}
	}
	t.Fatalf("%q has no %s", line, key)
	return ""
}

// serve starts zkctl serve, waits until it is ready, and returns it with its
// client address.
func serve(t *testing.T, args ...string) (*process, string) {
	t.Helper()
	p := start(t, append([]string{"serve", "--client-addr", "127.0.0.1:0"}, args...)...)
	return p, field(t, p.line(), "client")
}

var eventually = testkit.Poll(10*time.Millisecond, waitTimeout)

// embed runs a member and its port in this process, with a library's defaults.
func embed(t *testing.T) (*zk.Member, string) { return embedWith(t, &wire.Server{}) }

// embedWith is like embed, but serves the port with s.
func embedWith(t *testing.T, s *wire.Server) (*zk.Member, string) {
	m, err := zk.Open(t.Context(), zk.Config{Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	t.Cleanup(func() { m.Close() })
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	s.Member = m
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(l) }()
	t.Cleanup(func() {
		s.Close()
		<-ended
	})
	must(t, s.Ready(t.Context()))
	return m, l.Addr().String()
}

// word sends a four-letter word, and returns "" if there is no response.
func word(addr, w string) string {
	nc, err := net.DialTimeout("tcp", addr, waitTimeout)
	if err != nil {
		return ""
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(waitTimeout))
	io.WriteString(nc, w)
	b, _ := io.ReadAll(nc)
	return string(b)
}

// want checks a run of the program.
func (r result) want(t *testing.T, code int, out string) {
	t.Helper()
	if r.code != code || r.out != out {
		t.Errorf("code %d, printed %q, want %d, %q\n%s", r.code, r.out, code, out, r.err)
	}
}

const sigterm = syscall.SIGTERM

// utf16Of encodes text as Windows editors do.
func utf16Of(text string, order binary.AppendByteOrder) string {
	b := order.AppendUint16(nil, 0xfeff)
	for _, u := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, u)
	}
	return string(b)
}

func read(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(name)
	must(t, err)
	return string(b)
}
