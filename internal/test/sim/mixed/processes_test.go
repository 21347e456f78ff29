// SPDX-License-Identifier: Apache-2.0

//go:build unix

package mixed

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

// trio is three members in processes of their own, of either release.
type trio struct {
	*testing.T
	dirs, ports, peers []string
	members            [3]*testproc.Process
}

func (f *trio) start(i int, program string) {
	args := append([]string{"member", fmt.Sprint("m", i), f.dirs[i], f.ports[i]}, f.peers...)
	f.members[i] = testproc.Start(f, exec.Command(program, args...))
}

// replace restarts members one after the other with another program.
func (f *trio) replace(program string, members ...int) {
	for _, i := range members {
		f.members[i].Stop(f, os.Interrupt)
		f.start(i, program)
		f.wantLines(f.members[i], "ready")
	}
}

func (f *trio) wantLines(p *testproc.Process, lines string) {
	f.Helper()
	for _, want := range strings.Fields(lines) {
		if got := p.Line(f); got != want {
			f.Fatalf("got the line %q, want %q of %q\n%s", got, want, lines, p)
		}
	}
}

// queue connects a client of this release to member i. Close the client while
// the member runs, or Close waits for the session's timeout.
func (f *trio) queue(i int) (*recipes.Queue[string], io.Closer) {
	f.Helper()
	cfg := wire.ClientConfig{Servers: f.ports[i : i+1], ServersOnly: true, Logger: slog.New(slog.DiscardHandler)}
	client, err := wire.Open(f.Context(), cfg)
	testkit.Must(f, err)
	return recipes.NewQueue[string](client, "/jobs"), client
}

// Real members are upgraded, rolled back and upgraded again, while a worker of the
// older version runs on a client.
func TestJobsRunThroughAnUpgradeAndItsRollback(t *testing.T) {
	testsize.LongOnly(t, "it compiles an earlier zk")
	released := filepath.Join(t.TempDir(), "released")
	testproc.Output(t, exec.Command("go", "build", "-buildvcs=false", "-overlay", overlay(t, previous), "-o", released, "./testdata/released/member/process"))
	today := testproc.Build(t, "testdata/member/process")
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	f := &trio{T: t}
	for i := range f.members {
		f.dirs, f.ports = append(f.dirs, t.TempDir()), append(f.ports, testproc.FreeAddr(t))
		f.peers = append(f.peers, fmt.Sprintf("m%d=%s", i, testproc.FreeAddr(t)))
	}
	for i := range f.members {
		f.start(i, released)
	}
	for _, m := range f.members {
		f.wantLines(m, "ready")
	}
	worker := testproc.Start(t, exec.Command(released, append([]string{"worker"}, f.ports...)...))
	wantJobsRun := func() {
		t.Helper()
		for i := range f.members {
			q, client := f.queue(i)
			_, err := q.Enqueue(ctx, "job", recipes.EnqueueOptions{Tenant: "a", OrderKey: "k"})
			testkit.Must(t, err)
			f.wantLines(worker, "jobk")
			testkit.Poll(10*time.Millisecond, time.Minute)(t, "want an empty queue", func() bool {
				n, err := q.Len(ctx)
				return n == 0 && err == nil
			})
			testkit.Must(t, client.Close())
		}
	}
	f.replace(today, 0, 1)
	wantJobsRun()
	f.replace(released, 0, 1)
	wantJobsRun()
	f.replace(today, 0, 1, 2)
	wantJobsRun()

	// The worker's retries and dead letters keep the tenant.
	q, client := f.queue(0)
	defer client.Close()
	_, err := q.Enqueue(ctx, "bad", recipes.EnqueueOptions{Tenant: "a", OrderKey: "k"})
	testkit.Must(t, err)
	f.wantLines(worker, "badk badk")
	letter, err := recipes.NewQueue[string](q.Session, "/dead").Receive(ctx)
	if err != nil || letter.Tenant() != "a" || letter.OrderKey() != "k" {
		t.Fatalf("got %+v, %v, want a dead letter of the tenant a with the order key k", letter, err)
	}
}
