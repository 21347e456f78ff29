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

// TestImports checks who may know of whom. A name stands for that folder and all below it.
func TestImports(t *testing.T) {
	m := source(t)
	in := func(dirs ...string) func(*file) bool {
		return func(f *file) bool {
			return slices.ContainsFunc(dirs, func(d string) bool { return under(f.dir, d) })
		}
	}
	only := func(dir string) func(*file) bool { return func(f *file) bool { return f.dir == dir } }
	local := func(dirs ...string) func(string) bool {
		return func(imported string) bool {
			dir, ok := m.local(imported)
			return ok && slices.ContainsFunc(dirs, func(d string) bool { return under(dir, d) })
		}
	}
	below := func(paths ...string) func(string) bool {
		return func(imported string) bool {
			return slices.ContainsFunc(paths, func(p string) bool { return under(imported, p) })
		}
	}
	ours := below(m.path)
	shared := local("internal/bridge", "internal/platform", "internal/util")
	testSupport := []string{"internal/test", "recipes/internal/recipetest", "cmd/zkctl/internal/certs/certstest"}
	for _, rule := range []struct {
		why     string
		of      func(*file) bool
		imports func(string) bool // what is forbidden
	}{
		// The root, and the engine below it.
		{"the root has no idea that they exist", only("."), local("wire", "admin", "recipes", "zktest", "cmd", "examples", "integrations")},
		{"the root knows nothing of HTTP", only("."), below("net/http")},
		{"what the root rests on does not know it",
			except(in("internal"), in("internal/test", "internal/zkproto", "internal/bridge/jobjson", "internal/bridge/shardjson", "internal/bridge/timings")),
			except(ours, local("internal"))},
		{"they do not know who agrees through them", in("internal/state", "internal/raftnet", "internal/raftstore"), local("internal/ensemble")},
		{"consensus knows neither watches nor live sessions", in("internal/ensemble"), local("internal/session")},
		{"the layers are watch and audit, session, hosted, remote", in("internal/session/watch", "internal/session/audit"),
			func(p string) bool { return p == m.path+"/internal/session" }},
		{"a session is the same on a member and on a client", except(in("internal/session"), in("internal/session/hosted", "internal/session/remote")),
			local("internal/session/hosted", "internal/session/remote", "internal/ensemble")},
		{"a member's sessions do not know who serves them", in("internal/session/hosted"), local("internal/session/remote")},
		{"a transport imports nothing of ours but package transport, its own internal packages and the sockets", in("transport"),
			except(ours, func(p string) bool {
				return p == m.path+"/transport" || local("transport/internal", "internal/platform/socket")(p)
			})},

		// The folders that the engine shares with the packages above the API.
		{"a utility imports nothing of ours but other utilities", in("internal/util"), except(ours, local("internal/util"))},
		{"it knows the machine, and nothing of zk", in("internal/platform"), except(ours, local("internal/platform", "internal/util"))},
		{"a bridge is no way into the engine", in("internal/bridge"), except(local("internal"), shared)},
		{"recipes and members share it, so it knows neither", in("internal/bridge/shutdown"), ours},
		{"only the console and zkctl show jobs", except(product, in("admin", "cmd")), local("internal/bridge/jobjson")},
		{"only the console and zkctl list shards", except(product, in("admin", "cmd")), local("internal/bridge/shardjson")},
		{"only the recipes and the console share timings", except(product, in("recipes", "admin")), local("internal/bridge/timings")},
		{"only the recipes take part in a graceful shutdown, and only a Cache needs more room than a watch's channel has",
			in("wire", "admin", "cmd"), local("internal/bridge/shutdown", "internal/bridge/watchqueue")},

		// The packages above the API.
		{"it reaches a member through the public API alone", in("wire", "admin", "cmd"),
			except(except(local("internal"), shared), local("internal/zkproto", "internal/backup"))},
		{"recipes know nothing but the root and the shared folders", except(in("recipes"), in(testSupport...)),
			except(except(ours, shared), local(".", "recipes"))},
		{"examples and zktest show what a program elsewhere can import", in("examples", "zktest"), local("internal")},
		{"ZooKeeper's messages see the public API alone", in("internal/zkproto"), local("internal")},
		{"only wire, zkctl and the recipes' workers choose how a record reaches the handler", in("admin"), local("internal/util/logging")},
		{"only members and zkctl read backups", in("wire", "admin"), local("internal/backup")},
		{"listener and console do not know each other", in("wire"), local("admin")},
		{"listener and console do not know each other", in("admin"), local("wire")},
		{"no importer is to link what the command line tool needs", except(product, in("cmd")),
			below("github.com/spf13", "github.com/peterh", "github.com/magiconair", "golang.org/x/text")},
		{"the parts of zkctl know no command line", except(in("cmd/zkctl/internal"), in("cmd/zkctl/internal/cli")),
			below("github.com/spf13", "github.com/peterh", m.path+"/cmd/zkctl/internal/cli")},
		{"kinds of job rest on the public API of Queue", in("recipes/jobs"), except(local("recipes/internal"), local("recipes/internal/payload"))},

		// Tests.
		{"it belongs to tests: import it from _test.go", except(product, in(testSupport...)), local(testSupport...)},
		{"the simulator belongs to tests", except(product, in("internal/test/sim")), local("internal/test/sim")},
		{"the product does not know that it is tested", except(except(product, in(testSupport...)), in("zktest")), below("testing")},
		{"it belongs to tests: import it from _test.go", product, below("github.com/anishathalye/porcupine", "pgregory.net/rapid", "go.uber.org/goleak")},
	} {
		if !slices.ContainsFunc(m.own(product), rule.of) {
			t.Errorf("no file falls under the rule %q", rule.why)
		}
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
}

// except accepts what all accepts and some does not.
func except[T any](all, some func(T) bool) func(T) bool {
	return func(v T) bool { return all(v) && !some(v) }
}

// machinery has the packages in recipes/internal, and which of them each may import.
var machinery = map[string][]string{
	"clock":     nil,
	"fault":     nil,
	"payload":   nil,
	"subtree":   nil,
	"call":      {"fault", "subtree"},
	"jsonmerge": {"fault", "payload"},
	"contend":   {"call", "fault"},
	"jobrun":    {"call", "fault"},
	"throttle":  {"call"},
	"cas":       {"call", "contend", "fault"},
	"publish":   {"call", "cas", "contend", "fault"},
	"shard":     {"call", "cas", "fault", "publish", "subtree"},
	"queue":     {"call", "cas", "clock", "contend", "fault", "jobrun", "payload", "throttle"},
}

func TestMachineryKeepsItsLayers(t *testing.T) {
	m := source(t)
	for _, f := range m.own(product) {
		name, ok := strings.CutPrefix(f.dir, "recipes/internal/")
		if !ok || name == "recipetest" || strings.HasSuffix(name, "apitest") {
			continue
		}
		allowed, known := machinery[name]
		if !known {
			t.Errorf("%s is in a new package: add %s to machinery", f.name, name)
			continue
		}
		for _, p := range f.imports() {
			if other, ok := strings.CutPrefix(p, m.path+"/recipes/internal/"); ok && !slices.Contains(allowed, other) {
				t.Errorf("%s imports %s: of recipes/internal, %s may import only %q", f.name, other, name, allowed)
			}
		}
	}
}

// A package of the recipes' machinery takes its own locks, so that one can see
// in that package alone whether they are used correctly.
func TestNoLockCrossesABorder(t *testing.T) {
	m := source(t)
	for _, f := range m.own(func(f *file) bool { return product(f) && under(f.dir, "recipes/internal") }) {
		ast.Inspect(f.ast, func(n ast.Node) bool {
			spec, ok := n.(*ast.TypeSpec)
			if !ok || !spec.Name.IsExported() {
				return true
			}
			if s, ok := spec.Type.(*ast.StructType); ok {
				for _, field := range s.Fields.List {
					exported := len(field.Names) == 0 || slices.ContainsFunc(field.Names, (*ast.Ident).IsExported)
					if exported && strings.HasSuffix(types.ExprString(field.Type), "Mutex") {
						t.Errorf("%s: %s exports a mutex: give it methods that take the lock", m.at(field), spec.Name)
					}
				}
			}
			return false
		})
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
			// Only an outbox backdates jobs, which is too little use for a public option.
			if dir, ours := m.local(p); ours && isInternal(dir) && (f.dir != "integrations/zksql" || dir != "internal/bridge/backdate") {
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
