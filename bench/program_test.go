// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// programs are six that services commonly need. Each is written with zk, with
// etcd's client and, in java/Programs.java, with Curator, as their
// documentation shows. All behave alike: they resume after a session expires,
// and stop gracefully when their context is canceled, as on SIGTERM.
type programs interface {
	oneInstance(ctx context.Context, job func(ctx context.Context) error) error
	configuration(ctx context.Context) (get func() settings, err error)
	worker(ctx context.Context, do func(ctx context.Context, job string) error) error
	offer(ctx context.Context, addr string) error
	find(ctx context.Context) (addrs []string, err error)
	limit(ctx context.Context) error
	leader(ctx context.Context, addr string, lead leading) error
}

type settings struct{ Workers int }

// leading is a leader's work. It saves its state through a function that fails
// once there is another leader.
type leading func(ctx context.Context, save func(state string) error) error

// TestPrograms runs each program once.
func TestPrograms(t *testing.T) {
	t.Run("zk", func(t *testing.T) {
		m, err := zk.Open(t.Context(), zk.Config{})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		tree := recipes.NewValue[string](m, "/app/settings")
		tryPrograms(t, withZK{m}, tree.Set, recipes.NewQueue[string](m, "/app/jobs").Put)
	})
	t.Run("etcd", func(t *testing.T) {
		c := openEtcd(t)[0]
		set := func(ctx context.Context, x string) error { _, err := c.Put(ctx, "/app/settings", x); return err }
		put := func(ctx context.Context, job string) error { _, err := c.Put(ctx, "/app/jobs/"+job, job); return err }
		tryPrograms(t, withEtcd{c}, set, put)
	})
	t.Run("Curator", func(t *testing.T) {
		command := curator(t, "Programs")
		if got := run(t, command, openZooKeeper(t, 1)[0].Addr); got != "ok" {
			t.Errorf("got %v, want \"ok\"", got)
		}
	})
}

func tryPrograms(t *testing.T, p programs, set, put func(ctx context.Context, x string) error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	// start runs a program until stop is called, which waits for it.
	start := func(program func(ctx context.Context) error) (stop func()) {
		some, cancel := context.WithCancel(ctx)
		done := make(chan error, 1)
		go func() { done <- program(some) }()
		return func() {
			t.Helper()
			cancel()
			if err := <-done; err != nil && !errors.Is(err, context.Canceled) {
				t.Error(err)
			}
		}
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	eventually := func(what string, ok func() bool) {
		t.Helper()
		for ; !ok(); time.Sleep(10 * time.Millisecond) {
			if ctx.Err() != nil {
				t.Fatalf("timed out: %s", what)
			}
		}
	}

	began := make(chan int, 2)
	first := start(func(ctx context.Context) error {
		return p.oneInstance(ctx, func(ctx context.Context) error { began <- 1; <-ctx.Done(); return ctx.Err() })
	})
	if <-began != 1 {
		t.Error("another call began, want call 1")
	}
	second := start(func(ctx context.Context) error {
		return p.oneInstance(ctx, func(context.Context) error { began <- 2; return nil })
	})
	first()
	if <-began != 2 {
		t.Error("the first one began again")
	}
	second()

	get, err := p.configuration(ctx)
	must(err)
	if n := get().Workers; n != 4 {
		t.Errorf("%d workers by default, want 4", n)
	}
	for _, data := range []string{`{"Workers":8}`, `{`} {
		must(set(ctx, data))
		eventually("the settings are not applied", func() bool { return get().Workers == 8 })
	}

	worked := make(chan string, 9)
	tries := 0
	worker := start(func(ctx context.Context) error {
		return p.worker(ctx, func(_ context.Context, job string) error {
			tries++
			if tries == 1 {
				return errors.New("it fails once")
			}
			worked <- job
			return nil
		})
	})
	must(put(ctx, "a"))
	must(put(ctx, "b"))
	if done := []string{<-worked, <-worked}; !slices.Contains(done, "a") || !slices.Contains(done, "b") {
		t.Errorf("got %v, want one job each of a and b", done)
	}
	worker()

	offered := start(func(ctx context.Context) error { return p.offer(ctx, "10.0.0.1:80") })
	found := func(n int) func() bool {
		return func() bool {
			addrs, err := p.find(ctx)
			must(err)
			return len(addrs) == n && (n == 0 || addrs[0] == "10.0.0.1:80")
		}
	}
	eventually("it is not found", found(1))
	offered()
	eventually("it is still found", found(0))

	from := time.Now()
	for range 13 {
		must(p.limit(ctx))
	}
	if took := time.Since(from); took < 200*time.Millisecond {
		t.Errorf("13 calls in %v, want at least 200ms", took)
	}

	saved := make(chan error, 1)
	leader := start(func(ctx context.Context) error {
		return p.leader(ctx, "me", func(ctx context.Context, save func(string) error) error {
			saved <- save("led")
			<-ctx.Done()
			return ctx.Err()
		})
	})
	must(<-saved)
	leader()
}

// TestProgramLineCountsMatchGuide compares the table in docs/internals/performance.md with
// the programs.
func TestProgramLineCountsMatchGuide(t *testing.T) {
	names, zk := programLines(t, "programzk_test.go")
	_, etcd := programLines(t, "programetcd_test.go")
	_, curator := programLines(t, "java/Programs.java")
	page, err := os.ReadFile(filepath.Join("..", "docs", "internals", "performance.md"))
	if err != nil {
		t.Fatal(err)
	}
	shared := "shared by four of them"
	all := [3]int{0, etcd[shared], 0}
	rows := []string{fmt.Sprintf("| %s | – | %d | – |", shared, etcd[shared])}
	for _, name := range names {
		rows = append(rows, fmt.Sprintf("| %s | %d | %d | %d |", name, zk[name], etcd[name], curator[name]))
		all = [3]int{all[0] + zk[name], all[1] + etcd[name], all[2] + curator[name]}
	}
	rows = append(rows, fmt.Sprintf("| all | %d | %d | %d |", all[0], all[1], all[2]))
	for _, row := range rows {
		if !strings.Contains(string(page), row+"\n") {
			t.Errorf("docs/internals/performance.md lacks the row\n%s", row)
		}
	}
}

// programLines counts the lines of each program, without blank lines, comments,
// imports and what precedes the first program.
func programLines(t *testing.T, file string) (names []string, lines map[string]int) {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	lines = map[string]int{}
	name := ""
	for scan := bufio.NewScanner(f); scan.Scan(); {
		line := strings.TrimSpace(scan.Text())
		if title, ok := strings.CutPrefix(line, "// == "); ok {
			name = title
			names = append(names, name)
		} else if name != "" && line != "" && !strings.HasPrefix(line, "//") && !strings.HasPrefix(line, "/*") && !strings.HasPrefix(line, "*") {
			lines[name]++
		}
	}
	return names, lines
}
