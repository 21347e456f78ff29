// SPDX-License-Identifier: Apache-2.0

package house

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testsize"
)

// TestSize reports how much a service grows when it embeds zk. It sets no limit:
// TestLinkedModules is the alarm for a heavy dependency. The compiler's flags are
// those of go build ./..., so nothing is compiled for this test alone.
func TestSize(t *testing.T) {
	testsize.LongOnly(t, "it links four programs")
	m := source(t)
	weigh := func(tags string) float64 {
		program := filepath.Join(t.TempDir(), "program")
		m.run(t, []string{"GOOS=linux", "GOARCH=amd64"},
			"build", "-buildvcs=false", "-ldflags=-s -w", "-tags="+tags, "-o", program, "./internal/test/house/testdata/size")
		info, err := os.Stat(program)
		if err != nil {
			t.Fatal(err)
		}
		return float64(info.Size()) / 1e6
	}
	plain := weigh("")
	t.Logf("a service on net/http and log/slog: %.2f MB (linux/amd64, -ldflags='-s -w')", plain)
	previous := plain
	for _, part := range []struct{ tags, name string }{
		{"ensemble", "zk, every recipe and TCP between members"},
		{"ensemble,port,secure", "the ZooKeeper port and TLS too"},
		{"ensemble,port,secure,console", "the console, REST and metrics too"},
	} {
		size := weigh(part.tags)
		t.Logf("with %s: %.2f MB more", part.name, size-plain)
		if size <= previous {
			t.Errorf("the tags %s give %.2f MB, want more than %.2f: they link nothing", part.tags, size, previous)
		}
		previous = size
	}
}

// A package that mentions a Member does not compile the b-tree's generic methods
// again. They would more than double its time to compile.
func TestImportersCompileNoBtree(t *testing.T) {
	testsize.SkipByDefault(t, "it compiles a package")
	m := source(t)
	cmd := exec.CommandContext(t.Context(), "go", "build", "-gcflags=-S", "./internal/test/house/testdata/mention")
	cmd.Dir, cmd.Env = m.root, append(os.Environ(), "GOWORK=off")
	assembly, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(assembly), "mention.ID STEXT") {
		t.Fatalf("want the package's assembly, got %v\n%.2000s", err, assembly)
	}
	compiled := regexp.MustCompile(`(?m)^`+regexp.QuoteMeta(btreePath)+`\..* STEXT`).FindAll(assembly, -1)
	if len(compiled) > 0 {
		t.Errorf("it compiles %d functions such as %s, want none: use the types of internal/state/sorted.go",
			len(compiled), compiled[0])
	}
}
