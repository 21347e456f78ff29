// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

func isAncestor(root, commit, of string) bool {
	return exec.Command("git", "-C", root, "merge-base", "--is-ancestor", commit, of).Run() == nil
}

func needHistory(t *testing.T, root string) {
	t.Helper()
	if !isAncestor(root, oldestRequired, "HEAD") {
		testkit.Need(t, errors.New("it needs git and the checkout's history, because modules require a commit of zk"))
	}
}

// requiredCommits returns the commits of zk that the modules for users require.
func requiredCommits(t *testing.T, root string) (commits []string) {
	t.Helper()
	needHistory(t, root)
	required := regexp.MustCompile(`(?m)^(?:require)?\s+` + regexp.QuoteMeta(module) + ` (?:\S+-)?(\S+)$`)
	for _, dir := range importedModules(t, root) {
		text, err := os.ReadFile(filepath.Join(root, dir, "go.mod"))
		must(t, err)
		if m := required.FindSubmatch(text); m != nil && !slices.Contains(commits, string(m[1])) {
			commits = append(commits, string(m[1]))
		}
	}
	if len(commits) == 0 {
		t.Fatal("found no module that requires zk, want those in integrations")
	}
	return commits
}

func TestModulesRequireARelease(t *testing.T) {
	for _, commit := range requiredCommits(t, "../../..") {
		if !isAncestor("../../..", oldestRequired, commit) || !isAncestor("../../..", commit, "HEAD") {
			t.Errorf("a module requires zk at %s, want %.7s or a later commit of this branch", commit, oldestRequired)
		}
	}
}

// A program that has only asked for an adapter gets the zk that the adapter
// requires. Its member works in one ensemble with today's, as a follower and as
// the leader.
func TestRequiredReleaseSharesAnEnsemble(t *testing.T) {
	testsize.LongOnly(t, "it compiles an earlier zk")
	if runtime.GOOS != "linux" {
		t.Skip("only Linux routes all of 127.0.0.0/8 by default")
	}
	t.Parallel()
	for _, commit := range requiredCommits(t, "../../..") {
		t.Run(commit, func(t *testing.T) { shareEnsemble(t, buildMember(t, commit)) })
	}
}

// buildMember compiles testdata/member with the zk of a commit.
func buildMember(t *testing.T, commit string) (program string) {
	source, archive := t.TempDir(), filepath.Join(t.TempDir(), "zk.tar")
	shell{t: t, dir: "../../.."}.run("git", "archive", "--output", archive, commit)
	shell{t: t, dir: source}.run("tar", "-xf", archive)
	dir := filepath.Join(source, "member")
	must(t, os.CopyFS(dir, os.DirFS("testdata/member")))
	return testproc.Build(t, dir)
}

// startMember runs such a program until ctx ends, and returns a function that
// gives it an order and checks the answer.
func startMember(t *testing.T, ctx context.Context, program string, args ...string) func(order, want string) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
	answers := bufio.NewScanner(out)
	return func(order, want string) {
		t.Helper()
		fmt.Fprintln(in, order)
		answers.Scan()
		if got, want := answers.Text(), want+", error <nil>"; got != want {
			t.Fatalf("%s: the released member answers %q, want %q", order, got, want)
		}
	}
}

func shareEnsemble(t *testing.T, program string) {
	const hang = 3 * time.Minute
	ctx, cancel := context.WithTimeout(t.Context(), hang)
	defer cancel()
	first, host := ownNet+"9:7001", ownNet+"9:"
	open := func(id, addr string, join ...string) *zk.Member {
		m, err := zk.Open(ctx, zk.Config{
			ID: id, Addr: addr, Join: join, Dir: t.TempDir(), ZooKeeperLimits: true,
			Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		})
		must(t, err)
		t.Cleanup(func() { m.Close() })
		must(t, m.Ready(ctx))
		return m
	}
	// It comes first, as in an upgrade. An ensemble with a newer format would refuse it.
	released := startMember(t, ctx, program, first, t.TempDir())
	released("get /", "")
	a := open("a", host+"7002", first)
	b := open("b", host+"7003", first)
	testkit.Poll(10*time.Millisecond, hang)(t, "want three voters", func() bool {
		members, err := a.Members(ctx)
		return err == nil && len(members) == 3 && !slices.ContainsFunc(members, func(m zk.MemberInfo) bool { return !m.Voter })
	})

	// The writes of ZooKeeper's clients and the claims of jobs use the newest formats.
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server := &wire.Server{Member: a}
	defer server.Close()
	go server.Serve(listener)
	client, err := wire.Dial(ctx, wire.ClientConfig{Servers: []string{listener.Addr().String()}})
	must(t, err)
	defer client.Close()
	s, err := b.Session(ctx)
	must(t, err)
	jobs := recipes.NewQueue[string](b, "/jobs")
	for _, leader := range []string{"b", "released", "a"} {
		must(t, a.TransferLeadership(ctx, leader))
		dir := "/under-" + leader
		_, err = client.Create(ctx, dir, []byte("client"), zk.Persistent)
		must(t, err)
		released("get "+dir, "client")

		must(t, jobs.Put(ctx, "job"))
		job, err := jobs.Receive(ctx)
		must(t, err)
		must(t, job.AckWith(ctx, zk.OpCreate(dir+"/job", []byte("done"), zk.Persistent)))
		released("get "+dir+"/job", "done")

		released("create "+dir+"/old", "")
		if data, _, err := s.Get(ctx, dir+"/old", zk.Linearizable); string(data) != "released" || err != nil {
			t.Fatalf("under %s, today's member reads %q, %v, want what the released one wrote", leader, data, err)
		}
	}
}
