// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"

	"github.com/zk/zk/internal/test/testproc"
)

var migrated = flag.Int("znodes", 2000, "how many znodes TestMigration moves; 100000 for a measurement")

// TestMigration moves znodes from three servers of Debian's ZooKeeper to three
// zkctl servers, while clients keep writing. It measures the speed and the lag
// of changes, and checks that both trees are equal in the end.
func TestMigration(t *testing.T) {
	t.Parallel()
	if *against != "zk" {
		t.Skip("SKIPPED: it needs both")
	}
	theirs := openServers(t, apacheServers(t), nil).connect()
	program := testproc.Build(t, "../../../cmd/zkctl")
	ours := openServers(t, zkctlServers(t, program), nil).connect()
	dial := func(servers string) *wire.Client {
		c := must(wire.Dial(t.Context(), wire.ClientConfig{Servers: strings.Split(servers, ",")}))(t)
		t.Cleanup(func() { c.Close() })
		return c
	}
	from, to := dial(theirs), dial(ours)
	path := func(i int) string { return fmt.Sprintf("/d%03d/n%03d", i%500, i/500) }
	var ops []wire.Op
	for i := range 500 {
		ops = append(ops, wire.OpCreate(fmt.Sprintf("/d%03d", i), nil, zk.Persistent))
	}
	for i := range *migrated {
		ops = append(ops, wire.OpCreate(path(i), bytes.Repeat([]byte("x"), 128), zk.Persistent))
	}
	for some := range slices.Chunk(ops, 500) {
		must(from.Txn(t.Context(), some...))(t)
	}

	writing, stop := context.WithCancel(t.Context())
	defer stop()
	var writers sync.WaitGroup
	var writes atomic.Int64
	for k := range 8 {
		c := dial(theirs)
		writers.Go(func() {
			pace := time.NewTicker(20 * time.Millisecond) // 400 writes per second in total, if the machine can
			defer pace.Stop()
			for i := k; writing.Err() == nil; i += 8 {
				<-pace.C
				p, err := path(i%*migrated), error(nil)
				switch i % 3 {
				case 0:
					_, err = c.Set(t.Context(), p, fmt.Append(nil, i), zk.AnyVersion)
				case 1:
					_, err = c.Create(t.Context(), p+fmt.Sprint("-", i), nil, zk.Persistent)
				case 2:
					if err = c.Delete(t.Context(), p, zk.AnyVersion); err == nil {
						_, err = c.Create(t.Context(), p, fmt.Append(nil, i), zk.Persistent)
					}
				}
				e, _ := errors.AsType[*zk.Error](err)
				if err != nil && (e == nil || !e.MaybeApplied && e.Code != zk.ErrNoNode && e.Code != zk.ErrNodeExists) { // another writer's, or a server was busy
					t.Error(err)
				}
				writes.Add(1)
			}
		})
	}

	began := time.Now()
	follower := testproc.Start(t, exec.Command(program, "--server", ours, "migrate", "--follow", "--from", theirs))
	says := func(text string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 10*bound)
		defer cancel()
		if err := follower.Await(ctx, func() bool { return strings.Contains(follower.Stderr(), text) }); err != nil {
			t.Fatalf("it never says %q: %v", text, err)
		}
	}
	says("following")
	copied := time.Since(began)
	meanwhile := writes.Load()

	var late []time.Duration
	for i := range 21 { // while the others keep writing; the first waits for the backlog
		p := fmt.Sprint("/mark-", i)
		w := must(to.Watch(t.Context(), p, zk.WatchNode))(t)
		sent := time.Now()
		must(from.Create(t.Context(), p, nil, zk.Persistent))(t)
		select {
		case <-w.Events():
		case <-time.After(10 * bound):
			t.Fatalf("%s does not arrive: %s", p, follower.Stderr())
		}
		late = append(late, time.Since(sent))
		w.Close()
	}
	behind := late[0]
	late = late[1:]
	slices.Sort(late)
	all, took := writes.Load(), time.Since(began)
	stop()
	writers.Wait()
	began = time.Now()
	follower.Signal(os.Interrupt)
	says("both are the same")
	code := follower.Wait(t)
	verified := time.Since(began)
	if code != 0 {
		t.Errorf("code %d, want 0: %s", code, follower.Stderr())
	}
	export := func(servers string) string {
		return string(must(exec.CommandContext(t.Context(), program, "--server", servers, "export").Output())(t))
	}
	if export(theirs) != export(ours) {
		t.Error("the two exports differ")
	}
	t.Logf("%d znodes in %.1f s, %.0f a second, during %d writes, which it had copied %.1f s later; from then on a change arrived after %v in the median and %v at most, beside %.0f writes a second; verified in %.1f s",
		*migrated, copied.Seconds(), float64(*migrated)/copied.Seconds(), meanwhile, behind.Seconds(), late[len(late)/2].Round(time.Millisecond), late[len(late)-1].Round(time.Millisecond),
		float64(all)/took.Seconds(), verified.Seconds())
}
