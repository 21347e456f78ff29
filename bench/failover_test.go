// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testproc"
)

var writerCommand = testproc.Role("writer", runWriter)

// runWriter is a member in its own process, which writes until it is killed. It
// prints a line for each change of role and each acknowledged write. It accepts
// the commands "shutdown" and "saturate" on its input.
func runWriter(member setup) error {
	ctx := context.Background()
	m, err := zk.Open(ctx, member.config())
	if err != nil {
		return err
	}
	s, err := m.Session(ctx)
	if err != nil {
		return err
	}
	path := "/probe-" + m.ID()
	if _, err := s.Create(ctx, path, nil, zk.Persistent); err != nil {
		return err
	}
	go func() {
		for info := range m.Roles(ctx) {
			fmt.Println("role", info.Role)
		}
	}()
	failed := make(chan error, 1)
	go func() {
		for {
			if _, err := s.Set(ctx, path, nil, zk.AnyVersion); err != nil {
				failed <- err
				return
			}
			fmt.Println("write", time.Now().UnixNano(), m.RoleInfo().Term)
			time.Sleep(5 * time.Millisecond)
		}
	}()
	var order string
	fmt.Scan(&order)
	switch order {
	case "shutdown":
		return m.Shutdown(ctx)
	case "saturate":
		runtime.GOMAXPROCS(1) // leaves a processor to the other members
		for range 16 {
			go spin()
		}
	}
	return <-failed
}

// spin keeps a processor busy until the process ends.
func spin() {
	for start := time.Now(); time.Since(start) < time.Hour; {
	}
}

// startWriters starts an ensemble of three writers, and returns when all of them
// write. The caller kills them.
func startWriters(b *testing.B) (leader *testproc.Process, followers []*testproc.Process) {
	var all []*testproc.Process
	for _, s := range newSetups(b, "zk", 3) {
		all = append(all, testproc.Start(b, writerCommand(s)))
	}
	for _, p := range all {
		role := ""
		for writes := 0; writes < 20; {
			if line := p.Line(b); strings.HasPrefix(line, "role ") {
				role = line
			} else {
				writes++
			}
		}
		if role == "role leader" {
			leader = p
		} else {
			followers = append(followers, p)
		}
	}
	if len(followers) != 2 {
		b.Fatalf("%d of 3 members follow, want 2", len(followers))
	}
	return leader, followers
}

// nextWrite returns when a writer's next write was acknowledged, and in which term.
func nextWrite(b *testing.B, p *testproc.Process) (at time.Time, term uint64) {
	for {
		var nanos int64
		if n, _ := fmt.Sscanf(p.Line(b), "write %d %d", &nanos, &term); n == 2 {
			return time.Unix(0, nanos), term
		}
	}
}

// BenchmarkFailover kills the leader's process, and measures the time until a
// survivor's next write is acknowledged. Each run uses a new ensemble of three
// processes. -benchtime 20x gives twenty runs.
func BenchmarkFailover(b *testing.B) {
	var took []time.Duration
	for range b.N {
		took = append(took, failover(b))
	}
	reportSpread(b, "failover", took)
}

func failover(b *testing.B) time.Duration {
	leader, followers := startWriters(b)
	killed := time.Now()
	if err := leader.Signal(os.Kill); err != nil {
		b.Fatal(err)
	}
	// Writes in flight at the kill may still be acknowledged. The gap ends with
	// the first acknowledged write that began after the kill, because the dead
	// leader cannot have committed it. Each member writes sequentially, so that
	// is its second acknowledgement after the kill.
	first := time.Duration(1 << 62)
	for _, p := range followers {
		defer p.Kill()
		at, _ := nextWrite(b, p)
		for !at.After(killed) {
			at, _ = nextWrite(b, p)
		}
		at, _ = nextWrite(b, p)
		first = min(first, at.Sub(killed))
	}
	return first
}
