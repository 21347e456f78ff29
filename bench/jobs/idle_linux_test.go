// SPDX-License-Identifier: Apache-2.0

package jobs

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/zk/zk/internal/test/testproc"
)

var (
	idleTime  = flag.Duration("idle", 2*time.Minute, "how long BenchmarkIdle measures")
	pauseTime = flag.Duration("pause", 30*time.Second, "how long BenchmarkIdle waits after the start, and after its writes")
)

func TestMain(m *testing.M) {
	testproc.RunRole()
	m.Run()
}

// BenchmarkIdle prints what three processes of each system cost without work, and
// what memory zk keeps after a burst. All run at once, so that the machine's load
// affects them alike. Disk and memory are those of the costliest process.
func BenchmarkIdle(b *testing.B) {
	all := []hosts{startHosts(b, "zk"), startHosts(b, "raft"), startHosts(b, "nats")}
	time.Sleep(*pauseTime)
	var before [][]usage
	for _, h := range all {
		before = append(before, h.ask(b, "usage"))
	}
	time.Sleep(*idleTime)
	var cpu, packets, disk, resident [3]float64
	for i, h := range all {
		for j, now := range h.ask(b, "usage") {
			was := before[i][j]
			took := now.At.Sub(was.At)
			cpu[i] += 1000 * (now.CPU - was.CPU).Seconds() / took.Seconds()
			for socket, n := range now.Segments {
				packets[i] += float64(n-was.Segments[socket]) / took.Seconds()
			}
			disk[i] = max(disk[i], (now.Written-was.Written)/1e6/took.Hours())
			resident[i] = max(resident[i], now.ResidentMiB)
		}
	}

	members := all[0]
	members[:1].ask(b, "burst")
	time.Sleep(*pauseTime)
	var kept, heap float64
	for _, u := range members.ask(b, "heap") {
		kept, heap = max(kept, u.ResidentMiB), max(heap, u.HeapMiB)
	}

	fmt.Print("\n| | zk | bare raft | NATS |\n|---|--:|--:|--:|\n| CPU of all three, ms a second (ratio to bare raft) |")
	for _, ms := range cpu {
		fmt.Printf(" %.1f (%.2f) |", ms, ms/cpu[1])
	}
	fmt.Printf("\n| packets of all three, a second | %.0f | %.0f | %.0f |\n", packets[0], packets[1], packets[2])
	fmt.Printf("| MB an hour on each disk, without a journal | %.1f | %.1f | %.1f |\n", disk[0], disk[1], disk[2])
	fmt.Printf("| MiB resident | %.0f | %.0f | %.0f |\n", resident[0], resident[1], resident[2])
	fmt.Printf("| MiB resident after %d writes | %.0f | | |\n| MiB of live heap then | %.1f | | |\n", burstWrites, kept, heap)
}

// hosts are the processes of one system.
type hosts []*testproc.Process

func startHosts(tb testing.TB, system string) (h hosts) {
	var addrs []string
	for range servers {
		addrs = append(addrs, testproc.FreeAddr(tb))
	}
	for i := range servers {
		h = append(h, testproc.Start(tb, hostCommand(host{system, tb.TempDir(), addrs, i})))
	}
	h.ask(tb, "usage") // a host answers only once it is ready
	return h
}

// ask has each process run a command, and returns their usage.
func (h hosts) ask(tb testing.TB, command string) []usage {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), 5*time.Minute)
	defer cancel()
	answers := make([]usage, len(h))
	for i, p := range h {
		_, err := fmt.Fprintln(p.Stdin, command)
		check(tb, err)
		line, err := p.ReadLine(ctx)
		check(tb, err)
		check(tb, json.Unmarshal([]byte(line), &answers[i]))
	}
	return answers
}

var hostCommand = testproc.Role("host", func(h host) error {
	ctx := context.Background()
	var burst func()
	switch h.System {
	case "zk":
		m := h.startZK(ctx)
		burst = func() { writeBurst(ctx, m) }
	case "raft":
		h.startRaft()
	case "nats":
		h.startNATS(ctx)
	}
	in := bufio.NewScanner(os.Stdin)
	for in.Scan() {
		u := ownUsage() // first, because a forced collection would flatter it
		switch in.Text() {
		case "burst":
			burst()
		case "heap":
			runtime.GC()
			runtime.GC() // what is in a sync.Pool survives the first
			var stats runtime.MemStats
			runtime.ReadMemStats(&stats)
			u.HeapMiB = float64(stats.HeapAlloc) / (1 << 20)
		}
		fmt.Printf("%s\n", must(json.Marshal(u)))
	}
	return in.Err()
})

// usage is what a process has cost since its start.
type usage struct {
	At      time.Time
	CPU     time.Duration
	Written float64 // bytes in whole pages; a file system's journal adds more
	// Segments has what each open TCP socket has sent, by inode. A sum would fall
	// when a socket closes.
	Segments             map[uint64]uint32
	ResidentMiB, HeapMiB float64
}

func ownUsage() usage {
	var cpu unix.Timespec
	exitOn(unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &cpu))
	u := usage{
		At: time.Now(), CPU: time.Duration(cpu.Nano()), Segments: map[uint64]uint32{},
		Written: procField("io", "write_bytes"), ResidentMiB: procField("status", "VmRSS") / 1024,
	}
	for _, entry := range must(os.ReadDir("/proc/self/fd")) {
		fd := must(strconv.Atoi(entry.Name()))
		var stat unix.Stat_t
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		if err == nil && unix.Fstat(fd, &stat) == nil { // other files are not TCP sockets
			u.Segments[stat.Ino] = info.Segs_out
		}
	}
	return u
}

func procField(file, name string) (n float64) {
	_, rest, _ := strings.Cut(string(must(os.ReadFile("/proc/self/"+file))), "\n"+name+":")
	must(fmt.Sscan(rest, &n))
	return n
}
