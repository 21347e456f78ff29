// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"archive/zip"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testsize"
)

const module = "github.com/zk/zk"

// publish creates a file-based module proxy with only this module, in its
// current state. The version depends on the content, because Go caches the
// imports of each version.
func publish(t *testing.T) (proxy, version string) {
	t.Helper()
	root, err := filepath.Abs("../../..")
	must(t, err)
	var names []string
	files, hash := map[string][]byte{}, fnv.New64a()
	must(t, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) { // deleted by a concurrent test
			return nil
		}
		if err != nil || path == root {
			return err
		}
		if d.IsDir() {
			if _, err := os.Stat(filepath.Join(path, "go.mod")); err == nil || strings.HasPrefix(d.Name(), ".") {
				return filepath.SkipDir // another module, or a directory that Go ignores
			}
			return nil
		}
		if !d.Type().IsRegular() || strings.HasPrefix(d.Name(), ".") {
			return nil
		}
		name, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		text, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		name = filepath.ToSlash(name)
		names, files[name] = append(names, name), text
		fmt.Fprintf(hash, "%s %d\n%s", name, len(text), text)
		return err
	}))
	version = fmt.Sprintf("v0.1.0-test.x%x", hash.Sum64())
	proxy = t.TempDir()
	dir := filepath.Join(proxy, filepath.FromSlash(module), "@v")
	must(t, os.MkdirAll(dir, 0o700))
	for name, text := range map[string]string{
		"list": version + "\n", version + ".info": `{"Version":"` + version + `"}`, version + ".mod": string(files["go.mod"]),
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	archive, err := os.Create(filepath.Join(dir, version+".zip"))
	must(t, err)
	defer archive.Close()
	z := zip.NewWriter(archive)
	for _, name := range names {
		w, err := z.CreateHeader(&zip.FileHeader{Name: module + "@" + version + "/" + name})
		must(t, err)
		_, err = w.Write(files[name])
		must(t, err)
	}
	must(t, z.Close())
	return proxy, version
}

// moduleCache creates an empty module cache. Its path is nearly always the
// same, so that the build cache of an earlier run still applies.
func moduleCache(t *testing.T) string {
	t.Helper()
	for i := 0; ; i++ {
		dir := filepath.Join(os.TempDir(), fmt.Sprintf("zk-published-%d", i))
		err := os.Mkdir(dir, 0o700)
		if errors.Is(err, fs.ErrExist) {
			continue // another run of this test is using it
		}
		must(t, err)
		t.Cleanup(func() { os.RemoveAll(dir) })
		return dir
	}
}

// The installation instructions and the programs in README.md work in a new,
// empty module.
func TestInstallInstructionsWork(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the lines are for a shell")
	}
	testsize.LongOnly(t, "it compiles the module and its dependencies once more")
	t.Parallel()
	settings, err := exec.Command("go", "env", "GOMODCACHE", "GOPROXY").Output()
	must(t, err)
	cache, proxies, _ := strings.Cut(strings.TrimSpace(string(settings)), "\n")
	proxy, version := publish(t)
	dir, bin := t.TempDir(), t.TempDir()
	flags := os.Getenv("GOFLAGS") + " -modcacherw -ldflags=-s" // other compiler flags would rebuild the standard library
	env := append(os.Environ(), "GOBIN="+bin, "GOFLAGS="+flags, "GOMODCACHE="+moduleCache(t), "GOWORK=off", "GONOPROXY=none", "GOSUMDB=off",
		"GOPROXY=file://"+proxy+",file://"+filepath.Join(cache, "cache", "download")+","+proxies)
	run := func(command string) string {
		t.Helper()
		cmd := exec.Command("sh", "-c", command)
		cmd.Dir, cmd.Env = dir, env
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", command, err, out)
		}
		return string(out)
	}
	run("go mod init example.com/service")
	programs := 0
	for _, command := range []string{"get", "install"} {
		found := 0
		for _, b := range blocks(t) {
			for _, line := range regexp.MustCompile(`(?m)^go `+command+` .*`).FindAllString(b.text, -1) {
				run(line)
				found++
			}
		}
		if found == 0 {
			t.Errorf("no page has a go %s", command)
		}
	}
	for _, b := range blocks(t) {
		if b.page == "README.md" && strings.HasPrefix(b.text, "package main\n") {
			must(t, os.WriteFile(filepath.Join(dir, "main.go"), []byte(b.text), 0o600))
			programs++
			run(fmt.Sprintf("go build -o program%d .", programs))
		}
	}
	if out := run("./program1"); out != "created /runs/run-0000000000\n" {
		t.Errorf("the first of %d programs printed %q, want %q", programs, out, "created /runs/run-0000000000\n")
	}
	if out := run(filepath.Join(bin, "zkctl") + " --version"); !strings.Contains(out, version) {
		t.Errorf("zkctl is %q, want %s", out, version)
	}
}
