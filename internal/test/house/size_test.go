// SPDX-License-Identifier: Apache-2.0

package house

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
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
	assembly := compile(t, "mention")
	compiled := regexp.MustCompile(`(?m)^`+regexp.QuoteMeta(btreePath)+`\..* STEXT`).FindAll(assembly, -1)
	if len(compiled) > 0 {
		t.Errorf("it compiles %d functions such as %s, want none: use the types of internal/state/sorted.go",
			len(compiled), compiled[0])
	}
}

// A package compiles the methods of a generic type again for each type argument,
// after each of its edits. So the generic types must be thin layers over code
// that is not generic.
func TestEachTypeArgumentAddsLittleCode(t *testing.T) {
	testsize.SkipByDefault(t, "it compiles a package")
	const limit = 150_000 // bytes; the largest takes about 90,000 on amd64
	sizes := map[string]int{}
	function := regexp.MustCompile(`(?m)^\S.*\{ For(\w+) int \}.* STEXT .*\bsize=(\d+)`)
	for _, match := range function.FindAllSubmatch(compile(t, "types"), -1) {
		size, err := strconv.Atoi(string(match[2]))
		if err != nil {
			t.Fatal(err)
		}
		sizes[string(match[1])] += size
	}
	t.Logf("bytes of code for each type argument: %v", sizes)
	for _, name := range strings.Fields("Queue ShardedQueue Kind Outbox Value Model Registry Transport") {
		if sizes[name] == 0 || sizes[name] > limit {
			t.Errorf("a further type of %s compiles to %d bytes, want 1 to %d", name, sizes[name], limit)
		}
	}
}

// compile returns the assembly of a package in testdata.
func compile(t *testing.T, name string) []byte {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "build", "-gcflags=-S", "./internal/test/house/testdata/"+name)
	cmd.Dir, cmd.Env = source(t).root, append(os.Environ(), "GOWORK=off")
	assembly, err := cmd.CombinedOutput()
	if err != nil || !regexp.MustCompile(`/`+name+`\.\w+ STEXT`).Match(assembly) {
		t.Fatalf("want the package's assembly, got %v\n%.2000s", err, assembly)
	}
	return assembly
}
