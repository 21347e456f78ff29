// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

func digestOf(userPassword string) string {
	_, hash, _ := strings.Cut(zk.DigestID(userPassword), ":")
	return hash
}

func TestSplitWords(t *testing.T) {
	for line, want := range map[string][]string{
		"":                            nil,
		"  # nothing":                 nil,
		"ls /":                        {"ls", "/"},
		"set /a 'two words' # why":    {"set", "/a", "two words"},
		`set /a "say \"hi\" \n" ''`:   {"set", "/a", `say "hi" \n`, ""},
		`create /a\ b don\'t it#is\\`: {"create", "/a b", "don't", `it#is\`},
		"ls\t/a\r":                    {"ls", "/a"},
	} {
		got, err := splitWords(line)
		must(t, err)
		if !slices.Equal(got, want) {
			t.Errorf("%q: %q, want %q", line, got, want)
		}
	}
	for _, line := range [...]string{"ls '", `ls "/a`, `ls \`} {
		if got, err := splitWords(line); err == nil {
			t.Errorf("%q: got %q, want an error", line, got)
		}
	}
}

// Commands from the standard input share one session and one exit code.
func TestScriptRunsInOneSession(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	zkctl(t, "create /a 'two words'\n\nget /a # why\ncreate -e /mine\nls /\nquit\nls /never\n").want(t, 0, "/a\ntwo words\n/mine\na\nmine\nzookeeper\n")
	r := zkctl(t, "get /a\nget /none\nget /a\n")
	r.want(t, exit.NoNode, "two words\n")
	if !strings.Contains(r.err, "line 2") {
		t.Errorf("the error is %q, want it to name line 2", r.err)
	}
	zkctl(t, "addauth digest ann:1\ncreate /ann x auth::cdrwa\nget /ann\n").want(t, 0, "/ann\nx\n")
	zkctl(t, "get /ann\n").want(t, exit.Auth, "")
	zkctl(t, "serve\n").want(t, exit.Usage, "")
	zkctl(t, "get 'x\n").want(t, exit.Usage, "")
}

// terminal runs the program in a terminal provided by script(1).
type terminal struct {
	t   *testing.T
	in  io.Writer
	mu  sync.Mutex
	out bytes.Buffer
}

func (p *terminal) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.Write(b)
}

// types sends text, and waits until the output after it contains shows.
func (p *terminal) types(text, shows string) {
	p.t.Helper()
	p.mu.Lock()
	p.out.Reset()
	p.mu.Unlock()
	io.WriteString(p.in, text)
	p.screen(func(screen string) bool { return strings.Contains(screen, shows) })
}

// enters sends a line, checks its output, and waits for the next prompt.
func (p *terminal) enters(text, shows string) {
	p.t.Helper()
	p.types(text+"\r", shows)
	p.prompt()
}

// prompt waits until the last line is a prompt.
func (p *terminal) prompt() {
	p.t.Helper()
	p.screen(func(screen string) bool {
		return strings.Contains(screen[strings.LastIndexByte(screen, '\n')+1:], "zk> ")
	})
}

func (p *terminal) screen(ok func(string) bool) {
	p.t.Helper()
	for end := time.Now().Add(waitTimeout); ; time.Sleep(10 * time.Millisecond) {
		p.mu.Lock()
		screen := p.out.String()
		p.mu.Unlock()
		if ok(screen) {
			return
		}
		if time.Now().After(end) {
			p.t.Fatalf("the screen never showed what the test waits for: %q", screen)
		}
	}
}

// On a terminal the shell has commands, completion, interrupts and a history.
func TestShellWorksOnTerminal(t *testing.T) {
	script, err := exec.LookPath("script")
	if err != nil || runtime.GOOS != "linux" { // that of macOS takes other arguments
		t.Skip("SKIPPED: Linux's script(1) is needed for a terminal")
	}
	_, addr := serve(t)
	t.Setenv("ZK_SERVERS", addr)
	history := filepath.Join(t.TempDir(), "history")
	t.Setenv("ZKCTL_HISTORY", history)
	t.Setenv("TERM", "xterm")
	// The line editor needs a window size.
	cmd := exec.Command(script, "-qec", "stty cols 100 rows 30; exec "+program, os.DevNull)
	p := &terminal{t: t}
	p.in, err = cmd.StdinPipe()
	must(t, err)
	cmd.Stdout, cmd.Stderr = p, p
	must(t, cmd.Start())
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	t.Cleanup(func() { cmd.Process.Kill() })
	p.prompt()
	p.enters("create /application hello", "\n/application\r\n")
	p.enters("create /application/one", "\n/application/one\r\n")
	p.types("get /app\t", "get /application")
	p.enters("", "hello\r\n")
	p.types("stat /application/\t", "stat /application/one") // the only child
	p.enters("", "numChildren = 0")
	p.types("getAll\t", "getAllChildrenNumber ")
	p.enters("/application", "\n1\r\n")
	p.enters("get -w /application", "hello\r\n")
	p.types("set /application hello\r", "watch: changed /application 0x") // it may come before the next prompt or after it
	p.types("\r", "zk> ")
	p.enters("addWatch -m PERSISTENT /application", "\n")
	p.types("create /application/two\r", "watch: children /application 0x")
	p.types("\r", "zk> ")
	p.types("delete /application/two\r", "watch: children /application 0x") // it stays
	p.types("\r", "zk> ")
	p.enters("removewatches /application", "\n")
	p.enters("removewatches /application", "no such watch")
	p.enters("get -w /application", "hello\r\n")
	p.enters("removewatches -l /application", "\n")
	p.enters("removewatches -l /application", "no such watch")
	p.enters("history", "4 getAllChildrenNumber /application\r\n")
	p.enters("redo 4", "\n1\r\n")
	p.enters("close", "\n")
	p.enters("get /none", "no node")
	p.enters("addauth digest ann:secret", "\n")
	p.types("watch /\r", "watching")
	p.types("\x03", "zk> ") // ends the watch, not the shell
	p.types("deleteall /application\r", "2 znodes in all? [y/N]")
	p.enters("y", "\n")
	p.enters("ls /", "\nzookeeper\r\n")
	io.WriteString(p.in, "quit\r")
	if err := <-ended; err != nil {
		t.Errorf("it ended: %v\n%s", err, p.out.String())
	}
	kept, err := os.ReadFile(history)
	must(t, err)
	if !strings.Contains(string(kept), "deleteall /application\n") || strings.Contains(string(kept), "secret") {
		t.Errorf("the history is\n%s\nwant \"deleteall /application\" in it, and no secret", kept)
	}
	if info, err := os.Stat(history); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got %v, %v, want mode 0600", info.Mode(), err)
	}
	zkctl(t, "", "ls", "/").want(t, 0, "zookeeper\n")
}

// Scripts are read in the usual encodings, both from --file and from the
// standard input.
func TestScriptIsReadInUsualEncodings(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	text := "create /a 'zwölf Äpfel'\r\nget /a\r\ndelete /a\r\n"
	file := filepath.Join(t.TempDir(), "commands")
	for name, in := range map[string]string{"Windows": text, "BOM": "\ufeff" + text, "UTF-16": utf16Of("\ufeff"+text, binary.LittleEndian), "UTF-16, other byte order": utf16Of("\ufeff"+text, binary.BigEndian)} {
		t.Run(name, func(t *testing.T) {
			zkctl(t, in).want(t, 0, "/a\nzwölf Äpfel\n")
			must(t, os.WriteFile(file, []byte(in), 0o600))
			zkctl(t, "", "-f", file).want(t, 0, "/a\nzwölf Äpfel\n")
		})
	}
	zkctl(t, "", "-f", file+"-none").want(t, exit.Usage, "")
	zkctl(t, "\xff\xfel\x00s").want(t, exit.Usage, "") // half a character
}
