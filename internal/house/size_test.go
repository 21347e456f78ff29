// SPDX-License-Identifier: Apache-2.0

package house

import (
	"os"
	"path/filepath"
	"testing"
)

// TestSize measures how much a service grows when it embeds zk. The limit is an
// alarm for a heavy dependency, not a budget to shape code by. The compiler's
// flags are those of go build ./..., so nothing is compiled for this test alone.
func TestSize(t *testing.T) {
	if testing.Short() {
		t.Skip("it links several programs")
	}
	m := source(t)
	weigh := func(tags string) float64 {
		program := filepath.Join(t.TempDir(), "program")
		m.run(t, []string{"GOOS=linux", "GOARCH=amd64"},
			"build", "-buildvcs=false", "-ldflags=-s -w", "-tags="+tags, "-o", program, "./internal/house/testdata/size")
		info, err := os.Stat(program)
		if err != nil {
			t.Fatal(err)
		}
		return float64(info.Size()) / 1e6
	}
	plain := weigh("")
	t.Logf("a service on net/http and log/slog: %.2f MB (linux/amd64, -ldflags='-s -w')", plain)
	const limit = 6 // MB
	grown := weigh("ensemble") - plain
	t.Logf("with zk, every recipe and TCP between members: %.2f MB more", grown)
	if grown > limit {
		t.Errorf("a service grows by %.2f MB, more than %d: see go tool nm -size", grown, limit)
	}
	if testing.Verbose() { // the other figures of the docs
		t.Logf("with the ZooKeeper port and TLS too: %.2f MB more", weigh("ensemble,port,secure")-plain)
		t.Logf("with the console, REST and metrics too: %.2f MB more", weigh("ensemble,port,secure,console")-plain)
	}
}
