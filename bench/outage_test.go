// SPDX-License-Identifier: Apache-2.0

//go:build linux

package bench

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testproc"
)

// slowWrite is the gap between two acknowledgements above which writes count as
// slow.
const slowWrite = 50 * time.Millisecond

var spinnerCommand = testproc.Role("spinner", func(struct{}) error { spin(); return nil })

// outage is an ensemble of three writers that is about to have a fault. The
// writes of the bystander are measured.
type outage struct {
	b                           *testing.B
	leader, follower, bystander *testproc.Process
	spinners                    []*testproc.Process
}

func (o *outage) signal(s syscall.Signal, ps ...*testproc.Process) {
	for _, p := range ps {
		if err := p.Signal(s); err != nil {
			o.b.Fatal(err)
		}
	}
}

func (o *outage) pause(d time.Duration, ps ...*testproc.Process) {
	o.signal(syscall.SIGSTOP, ps...)
	time.Sleep(d)
	o.signal(syscall.SIGCONT, ps...)
}

func (o *outage) loadMachine() {
	for range 8 * runtime.NumCPU() {
		o.spinners = append(o.spinners, testproc.Start(o.b, spinnerCommand(struct{}{})))
	}
}

// BenchmarkOutage measures the rows of docs/troubleshooting.md, with a new ensemble of
// three processes each time. It reports the longest time without an acknowledged
// write on a member that the fault spares, how long after the fault its writes
// were last slow, and the number of elections. A stopped process stands for a
// host that has vanished, because none of its connections closes.
func BenchmarkOutage(b *testing.B) {
	const short, long = 800 * time.Millisecond, 2 * time.Second
	for _, c := range []struct {
		name  string
		watch time.Duration // the measurement ends with the first write after that
		fault func(*outage)
	}{
		{"follower killed", time.Second, func(o *outage) { o.signal(syscall.SIGKILL, o.follower) }},
		{"follower paused", long + time.Second, func(o *outage) { o.pause(long, o.follower) }},
		{"leader killed", 200 * time.Millisecond, func(o *outage) { o.signal(syscall.SIGKILL, o.leader) }},
		{"leader vanishes", 200 * time.Millisecond, func(o *outage) { o.signal(syscall.SIGSTOP, o.leader) }},
		{"leader paused briefly", 2 * short, func(o *outage) { o.pause(short, o.leader) }},
		{"leader paused", long + time.Second, func(o *outage) { o.pause(long, o.leader) }},
		{"leader shuts down", 500 * time.Millisecond, func(o *outage) { fmt.Fprintln(o.leader.Stdin, "shutdown") }},
		{"leader saturated", 6 * time.Second, func(o *outage) { fmt.Fprintln(o.leader.Stdin, "saturate") }},
		{"all paused briefly", 2 * short, func(o *outage) { o.pause(short, o.leader, o.follower, o.bystander) }},
		{"all paused", long + time.Second, func(o *outage) { o.pause(long, o.leader, o.follower, o.bystander) }},
		{"machine saturated", 10 * time.Second, (*outage).loadMachine},
	} {
		b.Run(c.name, func(b *testing.B) {
			var waits, slow []time.Duration
			var elections uint64
			for i := range b.N {
				leader, followers := startWriters(b)
				o := &outage{b: b, leader: leader, follower: followers[i%2], bystander: followers[1-i%2]}
				wait, slowUntil, terms := o.measure(c.fault, c.watch)
				waits, slow, elections = append(waits, wait), append(slow, slowUntil), elections+terms
				for _, p := range append(o.spinners, o.leader, o.follower, o.bystander) {
					p.Kill()
				}
			}
			reportSpread(b, "wait", waits)
			reportSpread(b, "slow", slow)
			b.ReportMetric(float64(elections), "elections")
		})
	}
}

func (o *outage) measure(fault func(*outage), watch time.Duration) (wait, slowUntil time.Duration, elections uint64) {
	_, first := nextWrite(o.b, o.bystander)
	time.Sleep(rand.N(time.Second)) // raft's timers have all just started
	began := time.Now()
	fault(o)
	for last := began; last.Sub(began) < watch; {
		at, term := nextWrite(o.b, o.bystander)
		if at.Before(began) {
			continue
		}
		if at.Sub(last) >= slowWrite {
			slowUntil = at.Sub(began)
		}
		wait, last, elections = max(wait, at.Sub(last)), at, term-first
	}
	return wait, slowUntil, elections
}
