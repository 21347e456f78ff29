// SPDX-License-Identifier: Apache-2.0

package processes

import (
	"os/exec"
	"testing"
	"time"
)

// BenchmarkRestartOnSlowDisks restarts all members after a crash, while strace makes
// every sync take a second. It reports the seconds from the start until all are open,
// are ready, and have written. -v lists the syncs.
func BenchmarkRestartOnSlowDisks(b *testing.B) {
	if _, err := exec.LookPath("strace"); err != nil {
		b.Skip(err)
	}
	all, took := startThree(b, false), map[string]time.Duration{}
	crash := func() {
		for _, m := range all {
			m.orders.Close()
		}
		for _, m := range all {
			m.process.Wait(b)
		}
	}
	time.Sleep(2 * time.Second) // a new member stores its ensemble's id within a second
	crash()
	for b.Loop() {
		began := time.Now()
		for _, m := range all {
			plain := memberCommand(m.settings)
			slow := exec.Command("strace", "-f", "--seccomp-bpf", "-qq", "-tt", "-y", "-e", "signal=none",
				"-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_exit=1s", plain.Path)
			slow.Env = plain.Env
			m.start(slow)
		}
		for _, step := range []string{"open", "ready", "write"} {
			doAll(all, step)
			took[step] += time.Since(began)
		}
		crash()
	}
	for step, sum := range took {
		b.ReportMetric(sum.Seconds()/float64(b.N), "s-to-"+step)
	}
	if testing.Verbose() {
		for _, m := range all {
			b.Logf("%s:\n%s", m.ID, m.process.Stderr())
		}
	}
}
