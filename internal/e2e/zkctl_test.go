// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	gozk "github.com/go-zookeeper/zk"

	"github.com/zk/zk/internal/testproc"
)

// zkctlServers describes three members that zkctl serve runs.
func zkctlServers(t *testing.T, program string) []*server {
	t.Helper()
	var flags []string
	var peers []string
	for i := range 3 {
		peers = append(peers, loopback(freePort(t)))
		flags = append(flags, "--member", fmt.Sprintf("z%d=%s", i+1, peers[i]))
	}
	var list []*server
	for i := range 3 {
		addr := loopback(freePort(t))
		args := append([]string{"serve", "--id", fmt.Sprintf("z%d", i+1), "--dir", filepath.Join(t.TempDir(), "data"), "--peer-addr", peers[i], "--client-addr", addr, "--words", "*"}, flags...)
		list = append(list, &server{addr: addr, run: func(ctx context.Context) (func(), error) {
			return runServer(ctx, t, exec.Command(program, args...), addr)
		}})
	}
	return list
}

// Members that zkctl serve runs handle zkctl's commands and a Go client, across
// a kill of the leader.
func TestZkctlEnsembleSurvivesLeaderKill(t *testing.T) {
	if *against != "zk" {
		t.Skip("SKIPPED: zkctl serve is zk's")
	}
	program := testproc.Build(t, "../../cmd/zkctl")
	e := openServers(t, zkctlServers(t, program), nil)
	s := inProcessSuite{t, newRow(t, 2, "zkctl serve as three processes, its one-shot commands, a Go client across the kill of the leader")}
	s.row.client, s.row.version = "zkctl", "this one"
	run := func(t *testing.T, args ...string) string {
		t.Helper()
		cmd := exec.Command(program, append([]string{"--server", e.connect()}, args...)...)
		return strings.TrimSpace(testproc.Output(t, cmd))
	}
	s.run("commands", func(t *testing.T) {
		run(t, "create", "/zkctl", "one")
		run(t, "create", "/zkctl/kid", "x")
		run(t, "set", "/zkctl", "two")
		if got := run(t, "get", "/zkctl"); got != "two" {
			t.Errorf("get: %q, want %q", got, "two")
		}
		if got := run(t, "ls", "/zkctl"); got != "kid" {
			t.Errorf("ls: %q, want %q", got, "kid")
		}
		run(t, "deleteall", "--yes", "/zkctl")
		if err := exec.CommandContext(t.Context(), program, "--server", e.connect(), "get", "/zkctl").Run(); err == nil {
			t.Error("get of a missing znode ends with status 0")
		}
	})
	s.run("leader_kill", func(t *testing.T) { goLeaderKill(t, e, gozk.WorldACL(gozk.PermAll)) })
}
