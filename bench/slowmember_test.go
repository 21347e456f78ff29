// SPDX-License-Identifier: Apache-2.0

//go:build linux

package bench

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/wire"
)

// slowFsync is the latency of an fsync on a slow disk.
const slowFsync = 50 * time.Millisecond

// BenchmarkTrouble shows how one paused or slow member of three affects all
// clients, for zk and for a real ZooKeeper. It reports how long no write is
// acknowledged while a process is stopped, for 1.5 s or until there is a new
// leader. It also reports the writes per second before, while and after a disk
// is slow. Disks are slowed down with strace. Six clients write continuously
// through the port, two on each member. -benchtime 5x makes five pauses.
func BenchmarkTrouble(b *testing.B) {
	const pause = 1500 * time.Millisecond
	for _, system := range []string{"zk", "zookeeper"} {
		b.Run(system, func(b *testing.B) {
			addrs, pids := startPorts(b, system, 3)
			written := writeOn(b, addrs)
			// who returns the leader, or a follower.
			who := func(leads bool) int {
				for b.Context().Err() == nil {
					for i, addr := range addrs {
						if role := mode(addr); role != "" && (role == "leader") == leads {
							return pids[i]
						}
					}
					time.Sleep(10 * time.Millisecond)
				}
				return 0
			}
			for i, name := range [...]string{"leader", "follower"} {
				b.Run("paused "+name, func(b *testing.B) {
					var silent []time.Duration
					for range b.N {
						written.in(2 * time.Second)
						pid, began := who(i == 0), time.Now()
						if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
							b.Fatal(err)
						}
						time.Sleep(pause)
						syscall.Kill(pid, syscall.SIGCONT)
						written.in(4 * time.Second)
						silent = append(silent, written.gap(began))
					}
					reportSpread(b, "silent", silent)
				})
			}
			b.Run("vanished leader", func(b *testing.B) {
				var silent []time.Duration
				for range b.N {
					written.in(time.Second)
					pid, began := who(true), time.Now()
					if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
						b.Fatal(err)
					}
					written.in(200 * time.Millisecond) // skip the writes that were already committed
					for written.in(50*time.Millisecond) == 0 && time.Since(began) < testproc.Timeout {
					}
					silent = append(silent, written.gap(began))
					syscall.Kill(pid, syscall.SIGCONT)
				}
				reportSpread(b, "silent", silent)
			})
			for i, name := range [...]string{"leader", "follower"} {
				b.Run("slow disk of a "+name, func(b *testing.B) {
					b.ReportMetric(written.in(5*time.Second), "writes/s-before")
					repair := slowDisk(b, who(i == 0))
					b.ReportMetric(written.in(10*time.Second), "writes/s-at-first")
					b.ReportMetric(written.in(5*time.Second), "writes/s-then")
					repair()
				})
			}
		})
	}
}

// slowDisk delays every fsync of a process until repair is called.
func slowDisk(b *testing.B, pid int) (repair func()) {
	b.Helper()
	if _, err := exec.LookPath("strace"); err != nil {
		b.Skip("SKIPPED: ", err)
	}
	cmd := exec.Command("strace", "-f", "-qq", "-o", os.DevNull, "-p", strconv.Itoa(pid), "-e", "trace=fsync,fdatasync",
		"-e", fmt.Sprint("inject=fsync,fdatasync:delay_exit=", slowFsync.Microseconds()))
	cmd.Stderr = os.Stderr
	p := testproc.Start(b, cmd)
	return func() { p.Stop(b, os.Interrupt) }
}

// acknowledged records the times of all acknowledged writes.
type acknowledged struct {
	mu sync.Mutex
	at []time.Time
}

// in waits, and returns the writes per second that were acknowledged meanwhile.
func (a *acknowledged) in(d time.Duration) float64 {
	a.mu.Lock()
	before := len(a.at)
	a.mu.Unlock()
	time.Sleep(d)
	a.mu.Lock()
	defer a.mu.Unlock()
	return float64(len(a.at)-before) / d.Seconds()
}

// gap returns the longest time without an acknowledgement since the given time.
func (a *acknowledged) gap(since time.Time) (longest time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	i, _ := slices.BinarySearchFunc(a.at, since, time.Time.Compare)
	for _, t := range append(a.at[i:len(a.at):len(a.at)], time.Now()) {
		longest, since = max(longest, t.Sub(since)), t
	}
	return longest
}

// writeOn has two clients write on each server until the benchmark ends.
func writeOn(b *testing.B, servers []string) *acknowledged {
	ctx, cancel := context.WithCancel(b.Context())
	var a acknowledged
	var all sync.WaitGroup
	b.Cleanup(func() {
		cancel()
		all.Wait()
	})
	for i := range 2 * len(servers) {
		all.Go(func() {
			for ctx.Err() == nil {
				c, err := wire.Dial(ctx, wire.ClientConfig{Servers: []string{servers[i%len(servers)]}})
				if err != nil {
					continue
				}
				path := fmt.Sprint("/trouble-", i)
				c.Create(ctx, path, nil, zk.Persistent) // it may already exist
				for ctx.Err() == nil && c.Err() == nil {
					if _, err := c.Set(ctx, path, make([]byte, valueSize), zk.AnyVersion); err == nil {
						a.mu.Lock()
						a.at = append(a.at, time.Now())
						a.mu.Unlock()
					}
				}
				c.Close()
			}
		})
	}
	return &a
}
