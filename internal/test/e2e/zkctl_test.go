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

	"github.com/zk/zk/internal/test/testproc"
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
	program := testproc.Build(t, "../../../cmd/zkctl")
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

// ZooKeeper hides password hashes from a user without the admin permission, and
// cannot copy an ACL for zkctl. The new znodes must not become open instead.
func TestZkctlCreatesNothingOpenBelowAHiddenACL(t *testing.T) {
	t.Parallel()
	if *against != "zk" {
		t.Skip("SKIPPED: it always uses ZooKeeper")
	}
	servers, program := openServers(t, apacheServers(t), nil).connect(), testproc.Build(t, "../../../cmd/zkctl")
	zkctl := func(args ...string) *exec.Cmd {
		return exec.Command(program, append([]string{"--server", servers, "--auth", "digest:app:password"}, args...)...)
	}
	testproc.Output(t, zkctl("create", "/app", "", "auth::cdrw"))
	for _, args := range [][]string{{"create", "/app/key"}, {"lock", "/app/lock", "true"}} {
		if got := testproc.Run(t, zkctl(args...)); got.Code != 8 || !strings.Contains(got.Stderr, "an ACL of") {
			t.Errorf("%v: got %+v, want exit code 8 and the remedy", args, got)
		}
	}
	if got := testproc.Output(t, zkctl("ls", "/app")); got != "" {
		t.Errorf("got the children %q, want none", got)
	}
	testproc.Output(t, zkctl("create", "/app/lock", "", "auth::cdrw"))
	testproc.Output(t, zkctl("lock", "/app/lock", "true"))

	// Where everyone may create the directory, an open one gives nothing away.
	testproc.Output(t, zkctl("create", "/shared", "", "world:anyone:cdrw,digest:ops:hash:cdrwa"))
	testproc.Output(t, zkctl("lock", "/shared/jobs/lock", "true"))

	testproc.Output(t, zkctl("setAcl", "/zookeeper/quota", "auth::cdrw"))
	if got := testproc.Run(t, zkctl("setquota", "-n", "10", "/app")); got.Code != 8 {
		t.Errorf("setquota: got %+v, want exit code 8", got)
	}
}
