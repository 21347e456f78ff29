// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
)

// The guides' commands that start members get as far as serving.
func TestServeCommandsStart(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux routes all of 127.0.0.0/8 by default")
	}
	testsize.LongOnly(t, "it starts many processes")
	t.Parallel()
	bin, home, net := filepath.Dir(testproc.Build(t, "../../../cmd/zkctl")), t.TempDir(), ownNet
	shell := func(command string) *exec.Cmd {
		cmd := exec.Command("sh", "-c", "exec "+command)
		cmd.Dir = home
		cmd.Env = append(os.Environ(), "PATH="+bin+string(os.PathListSeparator)+os.Getenv("PATH"), "ZK_SERVERS="+net+"11:2181")
		return cmd
	}
	digest := strings.TrimSpace(testproc.Output(t, shell("zkctl digest super:PASSWORD")))
	for name, text := range map[string]string{
		"zoo.cfg":    "dataDir=" + t.TempDir() + "\nclientPort=2181\nclientPortAddress=" + net + "1\nserver.1=" + net + "1:2888:3888\n",
		"secret":     testproc.Output(t, shell("zkctl secret")),
		"users.conf": `Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_USER="PASSWORD"; };`,
	} {
		must(t, os.WriteFile(filepath.Join(home, name), []byte(text), 0o600))
	}

	served := 0
	serve := func(commands ...string) (stop func()) {
		t.Helper()
		var all []*testproc.Process
		for _, command := range commands {
			all = append(all, testproc.Start(t, shell(command)))
		}
		for _, p := range all {
			if line := p.Line(t); !strings.HasPrefix(line, "serving ") {
				t.Fatalf("it printed %q, want a line that begins with \"serving \": %s", line, p)
			}
			served++
		}
		return func() {
			for _, p := range all {
				p.Signal(os.Interrupt) // a removed member has exited already
				p.Wait(t)
			}
		}
	}
	for _, b := range blocks(t) {
		if !strings.HasPrefix(b.text, "zkctl serve") {
			continue
		}
		text := strings.NewReplacer("\\\n", "", "10.0.0.", net+"1", " :8080", " "+net+"1:8080", "127.0.0.1:", net+"1:",
			"/etc/zookeeper/conf", home).Replace(b.text)
		command, then, _ := strings.Cut(strings.TrimSpace(text), "\n")
		command, _, _ = strings.Cut(command, "#")
		switch {
		case !strings.Contains(command, "--id "): // standalone
			dir := filepath.Join(home, fmt.Sprint(served))
			serve(strings.ReplaceAll(command, "/var/lib/zk", dir) + " --client-addr " + net + "1:2181")()
		case strings.Contains(command, "--id a"): // one of three, and the other two
			var three []string
			for i, id := range []string{"a", "b", "c"} {
				own := strings.NewReplacer("--id a", "--id "+id, "/var/lib/zk", filepath.Join(home, id),
					"--peer-addr "+net+"11", fmt.Sprintf("--peer-addr %s1%d", net, i+1), "--client-addr "+net+"11", fmt.Sprintf("--client-addr %s1%d", net, i+1))
				three = append(three, own.Replace(command)+" --reconfig --super-digest '"+digest+"'")
			}
			defer serve(three...)()
		default: // one that joins them, and what follows
			defer serve(strings.ReplaceAll(command, "/var/lib/zk", filepath.Join(home, "d")))()
			testproc.Output(t, shell(then))
		}
	}
	if served != 8 {
		t.Errorf("%d members have served, want 8", served)
	}
}
