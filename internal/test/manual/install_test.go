// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"bytes"
	"cmp"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testsize"
)

// oldestRequired is the oldest commit of zk that a module may require. It is
// the oldest release that can share an ensemble with this one.
const oldestRequired = "f6f3bef2485082090287b9ca0a3a15263c52da42"

// shell runs programs in a directory, with more variables.
type shell struct {
	t   *testing.T
	dir string
	env []string
}

func (s shell) run(program string, args ...string) string {
	s.t.Helper()
	var complaints bytes.Buffer
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = s.dir, append(os.Environ(), s.env...), &complaints
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, &complaints)
	}
	return strings.TrimSpace(string(out))
}

// importedModules returns the directories of the modules that are for users.
func importedModules(t *testing.T, root string) (dirs []string) {
	must(t, fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil: // deleted by a concurrent test
		case d.IsDir() && slices.Contains([]string{".git", "bench", "internal", "testdata"}, d.Name()):
			return fs.SkipDir
		case d.Name() == "go.mod":
			dirs = append(dirs, path.Dir(name))
		}
		return nil
	}))
	return dirs
}

// gitRepository returns a repository whose only branch has the checkout's
// history since oldestRequired, and on top of it the Go files of the working tree.
func gitRepository(t *testing.T, root string) string {
	needHistory(t, root)
	git := shell{t: t, dir: root} // with the user's settings, which may be what lets git trust the checkout
	head := git.run("git", "rev-parse", "HEAD")
	objects := git.run("git", "rev-parse", "--path-format=absolute", "--git-path", "objects")
	repo := t.TempDir()
	git.run("git", "init", "--bare", "--initial-branch=main", repo)
	must(t, os.WriteFile(filepath.Join(repo, "objects", "info", "alternates"), []byte(objects+"\n"), 0o600))
	must(t, os.WriteFile(filepath.Join(repo, "shallow"), []byte(oldestRequired+"\n"), 0o600))
	git.env = []string{"GIT_DIR=" + repo, "GIT_WORK_TREE=" + root, "GIT_CONFIG_GLOBAL=" + os.DevNull}
	git.run("git", "config", "pack.window", "0") // a search for deltas would take a second
	git.run("git", "reset", "--quiet", head)
	git.run("git", "add", "--all", "*.go", "*go.mod", "*go.sum")
	git.run("git", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--allow-empty", "-m", "work")
	return repo
}

// shareDependencies fills the cache for the module in dir, as its own tests
// would. It links the other modules into userCache, so that they need not be
// unpacked again.
func shareDependencies(t *testing.T, dir, cache, userCache string) {
	downloaded := shell{t: t, dir: dir}.run("go", "mod", "download", "-json")
	for list := json.NewDecoder(strings.NewReader(downloaded)); list.More(); {
		var m struct{ Dir, Zip string }
		must(t, list.Decode(&m))
		for _, name := range []string{m.Dir, m.Zip + "hash"} {
			link := filepath.Join(userCache, strings.TrimPrefix(name, cache))
			must(t, os.MkdirAll(filepath.Dir(link), 0o700))
			os.Symlink(name, link) // if it fails, go unpacks the module
		}
	}
}

// Each module can be added to a program with go get, from a git repository. Such
// a program ignores the module's replace lines, and so gets the version of zk
// that the module requires.
func TestModulesInstallFromGit(t *testing.T) {
	testsize.LongOnly(t, "it reads the dependencies of every module")
	t.Parallel()
	root, err := filepath.Abs("../../..")
	must(t, err)
	dirs := importedModules(t, root)
	if !slices.Contains(dirs, "integrations/zkgrpc") {
		t.Fatalf("the modules are %q, want integrations/zkgrpc among them", dirs)
	}
	// Only the repository and the files of the module cache can be reached.
	cache, userCache := shell{t: t}.run("go", "env", "GOMODCACHE"), t.TempDir()
	env := []string{
		"GOFLAGS=-modcacherw", "GOMODCACHE=" + userCache, "GOWORK=off", "CGO_ENABLED=0", "GOSUMDB=off",
		"GOPROXY=file://" + filepath.ToSlash(filepath.Join(cache, "cache", "download")), "GONOPROXY=" + module,
		"GIT_ALLOW_PROTOCOL=file", "GIT_CONFIG_GLOBAL=" + os.DevNull, "GIT_CONFIG_COUNT=1",
		"GIT_CONFIG_KEY_0=url.file://" + filepath.ToSlash(gitRepository(t, root)) + ".insteadOf",
		"GIT_CONFIG_VALUE_0=https://" + module,
	}
	checker := typeChecker{token.NewFileSet(), map[string]*types.Package{"unsafe": types.Unsafe}}
	for _, dir := range dirs {
		t.Run(dir, func(t *testing.T) {
			shareDependencies(t, filepath.Join(root, dir), cache, userCache)
			user, name := shell{t, t.TempDir(), env}, path.Join(module, dir)
			user.run("go", "mod", "init", "example.com/service")
			user.run("go", "get", name)
			if dir != "." { // TestInstallInstructionsWork compiles that
				checker.check(t, user.run("go", "list", "-deps", "-json=ImportPath,Dir,GoFiles,ImportMap,DepOnly,Standard", name))
			}
		})
	}
}

type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

// typeChecker stands in for the compiler, which would take minutes.
type typeChecker struct {
	fset     *token.FileSet
	standard map[string]*types.Package // the same for all modules
}

// check checks the packages that go list has printed, and of dependencies only
// the declarations.
func (c typeChecker) check(t *testing.T, listed string) {
	checked := maps.Clone(c.standard)
	for list := json.NewDecoder(strings.NewReader(listed)); list.More(); {
		var p struct {
			ImportPath, Dir   string
			GoFiles           []string
			ImportMap         map[string]string
			DepOnly, Standard bool
		}
		must(t, list.Decode(&p))
		if checked[p.ImportPath] != nil {
			continue
		}
		var files []*ast.File
		for _, name := range p.GoFiles {
			f, err := parser.ParseFile(c.fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			must(t, err)
			files = append(files, f)
		}
		cfg := types.Config{IgnoreFuncBodies: p.DepOnly, Importer: importerFunc(func(path string) (*types.Package, error) {
			return checked[cmp.Or(p.ImportMap[path], path)], nil
		})}
		pkg, err := cfg.Check(p.ImportPath, c.fset, files, nil)
		if err != nil {
			t.Fatalf("%v\nif the module uses new API of zk, require a later commit in its go.mod", err)
		}
		checked[p.ImportPath] = pkg
		if p.Standard {
			c.standard[p.ImportPath] = pkg
		}
	}
}
