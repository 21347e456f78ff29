// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"sync"
	"testing"

	"github.com/zk/zk/internal/test/testproc"
)

// The Go, Python and Java programs in examples/languages count under one lock,
// and lose no increment.
func TestThreeLanguagesShareLock(t *testing.T) {
	needFiles(t, debianPython, "/usr/lib/python3/dist-packages/kazoo")
	path, _ := curatorPath(t)
	row := inProcessSuite{t, newRow(t, 1, "the three programs of examples/languages, which share a lock")}
	row.row.client, row.row.version = "Go, Python, Java", "as above"
	row.run("count", func(t *testing.T) {
		program := testproc.Build(t, "../../../examples/languages")
		t.Setenv("ZK_SERVERS", fmt.Sprintf("127.0.0.1:%d", freePort(t)))
		counting := testproc.Start(t, exec.Command(program))
		counting.Line(t) // it has begun
		var others sync.WaitGroup
		for _, args := range [][]string{
			{debianPython, "-B", "../../../examples/languages/count.py"},
			{"java", "-Xmx128m", quickJIT, "-Dorg.slf4j.simpleLogger.defaultLogLevel=off", "-cp", path, "../../../examples/languages/Count.java"},
		} {
			others.Go(func() {
				if out, err := exec.CommandContext(t.Context(), args[0], args[1:]...).CombinedOutput(); err != nil {
					t.Errorf("%s: %v\n%s", args[0], err, out)
				}
			})
		}
		others.Wait()
		if code := counting.Stop(t, os.Interrupt); code != 0 {
			t.Errorf("exit code %d, want 0", code)
		}
		line := counting.Line(t)
		var mine, sum int
		if _, err := fmt.Sscanf(line, "counted %d of %d", &mine, &sum); err != nil || mine == 0 || sum != mine+200 {
			t.Errorf("%q, want 200 more: %v", line, err)
		}
	})
}
