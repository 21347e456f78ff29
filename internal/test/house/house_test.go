// SPDX-License-Identifier: Apache-2.0

package house

import (
	"go/ast"
	"go/types"
	"slices"
	"strings"
	"testing"
)

// The tables below are the whole of what may be changed when a file is added or takes on a new task. Each line
// says why; a line that nothing needs any more fails too.

// pureFiles hold what must come out the same on every member, for ever. A name that ends in / is a directory.
var pureFiles = map[string]string{
	"internal/util/zkpath/":               "the state decides by it which paths are valid",
	"internal/bridge/layout/":             "the state chooses jobs by its names",
	"internal/state/":                     "the replicated state and its transition",
	"internal/ensemble/clock_timeline.go": "the steering of the stamps",
}

func isPure(f *file) bool { return !f.test && (pureFiles[f.name] != "" || pureFiles[f.dir+"/"] != "") }

// raftFiles are all that mention hashicorp/raft, or hclog for its logger. A name that ends in / is a directory.
var raftFiles = map[string]string{
	"internal/ensemble/":     "is how members agree, over raft",
	"internal/raftnet/":      "is raft's transport",
	"internal/raftstore/":    "is raft's store",
	"internal/util/logging/": "gives raft a logger",
	"storage.go":             "opens the log on disk",
	"zktest/storage.go":      "checks the stores of a user",
	"zktest/disk.go":         "is a store in memory that forgets what was not synced",
}

// diskFiles are all that mention bbolt, so that replacing it changes one place.
var diskFiles = map[string]string{
	"internal/raftstore/": "opens it",
}

// btreeFiles are all that mention google/btree.
var btreeFiles = map[string]string{
	"internal/state/sorted.go": "znodes and sessions in order",
}

const (
	raftPath  = "github.com/hashicorp/raft"
	bboltPath = "go.etcd.io/bbolt"
	hclogPath = "github.com/hashicorp/go-hclog"
	btreePath = "github.com/google/btree"
)

// mentionOnly checks that nothing but the table's files imports any of pkgs, and that each file of the table does.
// Files that do not exist are passed over.
func mentionOnly(t *testing.T, table map[string]string, why string, pkgs ...string) {
	t.Helper()
	m := source(t)
	used, there := map[string]bool{}, map[string]bool{}
	for _, f := range m.own(product) {
		key := f.name
		if _, ok := table[key]; !ok {
			key = f.dir + "/"
		}
		there[key] = true
		for _, p := range pkgs {
			if !f.importsOf(p) {
				continue
			}
			if _, ok := table[key]; !ok {
				t.Errorf("%s imports %s: %s", f.name, p, why)
			}
			used[key] = true
		}
	}
	for name := range table {
		if there[name] && !used[name] {
			t.Errorf("%s is allowed to import %s and does not: take it off the table", name, strings.Join(pkgs, " or "))
		}
	}
}

func TestRaftIsMentionedWhereItBelongs(t *testing.T) {
	mentionOnly(t, raftFiles, "what raft is must not spread; add the file to raftFiles with a reason, or go through those that are there", raftPath, hclogPath)
}

func TestDiskIsMentionedInOnePlace(t *testing.T) {
	mentionOnly(t, diskFiles, "another store must stay a change of one package", bboltPath)
}

func TestBtreeIsMentionedWhereItBelongs(t *testing.T) {
	mentionOnly(t, btreeFiles, "nothing ordered may come out of a map, and only the state is ordered", btreePath)
}

// TestImports checks who may know of whom.
func TestImports(t *testing.T) {
	m := source(t)
	root := func(f *file) bool { return f.dir == "." }
	in := func(dirs ...string) func(*file) bool {
		return func(f *file) bool {
			return slices.ContainsFunc(dirs, func(d string) bool { return under(f.dir, d) })
		}
	}
	local := func(dirs ...string) func(string) bool {
		return func(imported string) bool {
			dir, ok := m.local(imported)
			return ok && slices.ContainsFunc(dirs, func(d string) bool { return under(dir, d) })
		}
	}
	// The packages on the public API may import these, which hold no state of a member.
	common := local("internal/util/surrogate", "internal/bridge/layout", "internal/util/zkpath", "internal/util/wait", "internal/platform/hostaddr", "internal/platform/socket", "internal/platform/busyfile")
	for _, rule := range []struct {
		why     string
		of      func(*file) bool
		imports func(string) bool
	}{
		{"the root has no idea that they exist", root, local("wire", "admin", "recipes", "zktest", "cmd", "examples", "integrations")},
		{"the root knows nothing of HTTP", root, func(p string) bool { return under(p, "net/http") }},
		{"what the root rests on does not know it", in("internal/backup", "internal/util/codec", "internal/bridge/layout", "internal/util/zkpath", "internal/util/wait", "internal/state", "internal/raftnet", "internal/raftstore", "internal/ensemble", "internal/session/feed", "internal/session/remote", "internal/zkerr", "internal/session/watch", "internal/session/audit", "internal/session", "internal/session/hosted", "internal/platform/hostaddr", "internal/platform/hostclock", "internal/platform/hostmemory", "internal/util/logging", "internal/util/measure", "internal/util/subject"), func(p string) bool {
			dir, ok := m.local(p)
			return ok && !under(dir, "internal")
		}},
		{"they do not know who agrees through them", in("internal/util/codec", "internal/state", "internal/raftnet", "internal/raftstore"), local("internal/ensemble")},
		{"the layers are watch and audit, session, hosted, remote", in("internal/session/watch", "internal/session/audit"), func(p string) bool {
			return p == m.path+"/internal/session" || local("internal/session/hosted", "internal/session/remote", "internal/ensemble")(p)
		}},
		{"a session is the same on a member and on a client", func(f *file) bool { return f.dir == "internal/session" }, local("internal/session/hosted", "internal/session/remote", "internal/ensemble")},
		{"a member's sessions do not know who serves them", in("internal/session/hosted"), local("internal/session/remote")},
		{"consensus knows neither watches nor live sessions", in("internal/ensemble"), local("internal/session")},
		{"a transport imports nothing of ours but package transport, its own internal packages and the sockets", in("transport"), func(p string) bool {
			dir, ours := m.local(p)
			return ours && dir != "transport" && !under(dir, "transport/internal") && dir != "internal/platform/socket"
		}},
		{"it sees the public API alone", in("recipes", "wire", "admin", "examples", "zktest", "cmd"), func(p string) bool {
			return local("internal")(p) && !common(p) && !local("internal/zkproto", "internal/backup", "internal/util/logging", "internal/bridge/jobjson", "internal/bridge/timings", "internal/util/subject", "internal/bridge/watchqueue", "internal/bridge/shutdown")(p)
		}},
		{"only wire, zkctl and the recipes' workers choose how a record reaches the handler",
			in("admin", "examples", "zktest"), local("internal/util/logging")},
		{"only members and zkctl read backups",
			in("recipes", "wire", "admin", "examples", "zktest"), local("internal/backup")},
		{"only the console and zkctl show jobs", in("recipes", "wire", "examples", "zktest"), local("internal/bridge/jobjson")},
		{"ZooKeeper's messages see the public API alone", in("internal/zkproto"), local("internal")},
		{"only the recipes and the console share timings", in("wire", "examples", "zktest", "cmd"), local("internal/bridge/timings")},
		{"only the recipes take part in a graceful shutdown", in("wire", "admin", "examples", "zktest", "cmd"), local("internal/bridge/shutdown")},
		{"recipes and members share it, so it knows neither", in("internal/bridge/shutdown"), local(".", "internal", "recipes")},
		{"only a Cache needs more room than a watch's channel has", in("wire", "admin", "examples", "zktest", "cmd"), local("internal/bridge/watchqueue")},
		{"they see the public API and the common packages alone", in("internal/bridge/jobjson", "internal/bridge/timings"), func(p string) bool {
			return local("internal")(p) && !common(p)
		}},
		{"examples show what a program elsewhere can import", in("examples"), local("internal/zkproto")},
		{"the common packages bring in nothing else of ours", in("internal/util/surrogate", "internal/bridge/layout", "internal/util/zkpath", "internal/util/wait", "internal/platform/hostaddr", "internal/platform/socket", "internal/platform/busyfile"), func(p string) bool {
			_, ours := m.local(p)
			return ours && !common(p)
		}},
		{"examples and the test kit use the public API alone", in("examples", "zktest"), common},
		{"no importer is to link what the command line tool needs", func(f *file) bool { return !under(f.dir, "cmd") }, func(p string) bool {
			return under(p, "github.com/spf13") || under(p, "github.com/peterh") ||
				under(p, "github.com/magiconair") || under(p, "golang.org/x/text")
		}},
		{"the parts of zkctl know no command line", func(f *file) bool {
			return under(f.dir, "cmd/zkctl/internal") && f.dir != "cmd/zkctl/internal/cli"
		}, func(p string) bool {
			return under(p, "github.com/spf13") || under(p, "github.com/peterh") || local("cmd/zkctl/internal/cli")(p)
		}},
		{"it belongs to tests: import it from _test.go", product, local("cmd/zkctl/internal/certs/certstest")},
		{"listener and console do not know each other", in("wire"), local("admin")},
		{"listener and console do not know each other", in("admin"), local("wire")},
		{"recipes know nothing but the root, the common packages, logging, timings, the watch queue and the shutdown's tracker", in("recipes"), func(p string) bool {
			dir, ours := m.local(p)
			return ours && dir != "." && !under(dir, "recipes") && !common(p) && !local("internal/util/logging", "internal/bridge/timings", "internal/bridge/watchqueue", "internal/bridge/shutdown")(p)
		}},
		{"it belongs to tests: import it from _test.go", product, func(p string) bool {
			return under(p, "github.com/anishathalye/porcupine") || under(p, "pgregory.net/rapid") || under(p, "go.uber.org/goleak")
		}},
	} {
		for _, f := range m.own(product) {
			if !rule.of(f) {
				continue
			}
			for _, p := range f.imports() {
				if rule.imports(p) {
					t.Errorf("%s imports %s: %s", f.name, p, rule.why)
				}
			}
		}
	}
	for _, f := range m.own(product) {
		for _, p := range f.imports() {
			if dir, ok := m.local(p); ok && under(dir, "internal/test/sim") && !under(f.dir, "internal/test/sim") {
				t.Errorf("%s imports %s: the simulator belongs to tests", f.name, p)
			}
			if under(p, "testing") && !in("internal/test/sim", "internal/test/testkit", "internal/test/testproc", "internal/test/testsize", "internal/test/zookeeper", "zktest")(f) {
				t.Errorf("%s imports %s: the product does not know that it is tested", f.name, p)
			}
		}
	}
}

// An adapter shows that the public API is enough, also in a module of its own,
// which the compiler would let import zk's internal packages.
func TestAdaptersSeeOnlyThePublicAPI(t *testing.T) {
	m := source(t)
	for _, f := range m.files {
		if f.test || !under(f.dir, "integrations") || isInternal(f.dir) {
			continue
		}
		for _, p := range f.imports() {
			if dir, ours := m.local(p); ours && isInternal(dir) {
				t.Errorf("%s imports %s: add what the adapter needs to the public API", f.name, p)
			}
		}
	}
}

// TestPureImports checks that the pure files cannot reach a clock, chance, the machine, or another goroutine.
func TestPureImports(t *testing.T) {
	m := source(t)
	for _, f := range m.own(product) {
		if !isPure(f) {
			continue
		}
		for _, p := range f.imports() {
			for _, banned := range [...]string{"time", "math/rand", "crypto/rand", "os", "net", "sync", "context", "log", "runtime", "reflect", "maps", "path/filepath", "syscall", "testing", raftPath} {
				if under(p, banned) && p != "net/netip" {
					t.Errorf("%s imports %s: a pure file depends on its input alone, on every member and for ever", f.name, p)
				}
			}
			if dir, ok := m.local(p); ok && dir != "internal/util/codec" && dir != "internal/bridge/layout" && dir != "internal/util/zkpath" {
				t.Errorf("%s imports %s: of ours a pure file may import internal/util/codec, layout and zkpath alone", f.name, p)
			}
		}
	}
}

// TestNoPartHoldsTheWhole checks that no field or parameter in the ensemble's
// packages has the type Ensemble.
func TestNoPartHoldsTheWhole(t *testing.T) {
	m := source(t)
	for _, f := range m.own(func(f *file) bool { return product(f) && under(f.dir, "internal/ensemble") }) {
		ast.Inspect(f.ast, func(n ast.Node) bool {
			var list *ast.FieldList
			switch n := n.(type) {
			case *ast.StructType:
				list = n.Fields
			case *ast.FuncType:
				list = n.Params
			default:
				return true
			}
			for _, field := range list.List {
				if strings.HasSuffix(types.ExprString(field.Type), "Ensemble") {
					t.Errorf("%s: a part takes what it needs, and never the Ensemble", m.at(field))
				}
			}
			return true
		})
	}
}
