// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testproc"
)

var writerCommand = testproc.Role("writer", runWriter)

// runWriter is a member in its own process, which writes until it is killed. It
// prints a line for each change of role and each acknowledged write.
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
	for {
		if _, err := s.Set(ctx, path, nil, zk.AnyVersion); err != nil {
			return err
		}
		fmt.Println("write", time.Now().UnixNano())
		time.Sleep(5 * time.Millisecond)
	}
}

// BenchmarkFailover kills the leader's process and measures the time to the next write that a survivor is
// answered, in ensembles of three processes, new ones each time. -benchtime 20x gives twenty.
func BenchmarkFailover(b *testing.B) {
	var took []time.Duration
	for range b.N {
		took = append(took, failover(b))
	}
	reportSpread(b, "failover", took)
}

func failover(b *testing.B) time.Duration {
	var ps []*testproc.Process
	for _, s := range newSetups(b, "zk", 3) {
		p := testproc.Start(b, writerCommand(s))
		defer p.Kill()
		ps = append(ps, p)
	}
	// All members write; then the leader dies in the middle of it.
	leads := -1
	writes := make([]int, 3)
	for i := 0; leads < 0 || slices.Min(writes) < 20; i = (i + 1) % 3 {
		if line := ps[i].Line(b); line == "role leader" {
			leads = i
		} else if strings.HasPrefix(line, "write ") {
			writes[i]++
		}
	}
	killed := time.Now()
	if err := ps[leads].Signal(os.Kill); err != nil {
		b.Fatal(err)
	}
	// Writes that were on their way when it died may still be answered: the gap ends with the first write that was
	// begun after the kill and answered, which no dead leader can do. Each member writes one after the other, so
	// that is its second answer after the kill.
	first := time.Duration(1 << 62)
	for i, p := range ps {
		if i == leads {
			continue
		}
		after := 0
		for {
			var at int64
			if n, _ := fmt.Sscanf(p.Line(b), "write %d", &at); n == 1 && at > killed.UnixNano() {
				if after++; after == 2 {
					first = min(first, time.Duration(at-killed.UnixNano()))
					break
				}
			}
		}
	}
	return first
}
