// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// The functions in this file contain the code of docs/concepts.md and
// docs/errors.md.

func changeConfig(ctx context.Context, s *zk.Session, change func([]byte) []byte) error {
	data, st, err := s.Get(ctx, "/app/config")
	if err != nil {
		return err
	}
	_, err = s.Set(ctx, "/app/config", change(data), st.Version) // on zk.ErrBadVersion, read again
	return err
}

func followConfig(ctx context.Context, s *zk.Session, use func(string)) error {
	var last error
	for z, err := range s.WatchValue(ctx, "/app/config") { // the current value, then each change
		if last = err; err != nil {
			log.Print(err) // the loop ends by itself if the error is final
			continue
		}
		use(z.Data)
	}
	return last
}

func transfer(ctx context.Context, s *zk.Session, version int32) error {
	_, err := s.Txn(ctx,
		zk.OpCheck("/accounts/alice", version), // unchanged since it was read
		zk.OpSet("/accounts/alice", []byte("5"), zk.AnyVersion),
		zk.OpSet("/accounts/bob", []byte("15"), zk.AnyVersion),
	)
	return err
}

func safely(ctx context.Context, lock *recipes.Lock, store func(context.Context, zk.Token) error) error {
	return lock.Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		if err := store(ctx, h.Token()); err != nil { // the store rejects older tokens
			return err
		}
		_, err := h.Fenced().Set(ctx, "/app/state", []byte("done"), zk.AnyVersion)
		return err // recipes.ErrLost: the lock was lost, and nothing was written
	})
}

func TestConceptsGuideRuns(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		for _, path := range []string{"/app/config", "/app/state", "/accounts/alice", "/accounts/bob"} {
			_, err := s.Create(ctx, path, []byte("10"), zk.Persistent|zk.Parents)
			must(t, err)
		}

		watching, stop := context.WithCancel(ctx)
		var seen []string
		err = followConfig(watching, s, func(data string) {
			seen = append(seen, data)
			if len(seen) == 2 {
				stop()
				return
			}
			must(t, changeConfig(ctx, s, func(data []byte) []byte { return append(data, '0') }))
		})
		if !recipes.Ended(watching, err) || strings.Join(seen, " ") != "10 100" {
			t.Errorf("%v, saw %q; want an end with the context, after 10 and 100", err, seen)
		}
		err = changeConfig(ctx, s, func(data []byte) []byte {
			must(t, changeConfig(ctx, s, func([]byte) []byte { return nil }))
			return data
		})
		if !errors.Is(err, zk.ErrBadVersion) {
			t.Errorf("a change after a concurrent change: %v, want ErrBadVersion", err)
		}

		must(t, transfer(ctx, s, 0))
		if err := transfer(ctx, s, 0); !errors.Is(err, zk.ErrBadVersion) {
			t.Errorf("a transfer from an account that has changed: %v, want ErrBadVersion", err)
		}

		lock := recipes.NewLock(s, "/lock")
		must(t, safely(ctx, lock, func(context.Context, zk.Token) error { return nil }))
		err = safely(ctx, lock, func(ctx context.Context, _ zk.Token) error {
			line, err := lock.Contenders(ctx)
			if err != nil {
				return err
			}
			return s.Delete(ctx, line[0].Path, zk.AnyVersion)
		})
		if !errors.Is(err, recipes.ErrLost) {
			t.Errorf("a write without the lock: %v, want ErrLost", err)
		}
	})
}

func TestWatchLoopOutlastsAWrongACL(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		_, err = s.Create(ctx, "/app/config", []byte("old"), zk.Persistent|zk.Parents)
		must(t, err)
		watching, stop := context.WithCancel(ctx)
		defer stop()
		var seen []string
		ended := make(chan error, 1)
		go func() { ended <- followConfig(watching, s, func(data string) { seen = append(seen, data) }) }()
		writeOnly := zk.OpenACL()
		writeOnly[0].Perm &^= zk.PermRead
		for _, op := range []zk.Op{
			zk.OpSetACL("/app/config", writeOnly, zk.AnyVersion),
			zk.OpSet("/app/config", []byte("new"), zk.AnyVersion),
			zk.OpSetACL("/app/config", zk.OpenACL(), zk.AnyVersion),
		} {
			synctest.Wait()
			_, err := s.Do(ctx, op)
			must(t, err)
		}
		synctest.Wait()
		stop()
		if err := <-ended; !recipes.Ended(watching, err) || strings.Join(seen, " ") != "old new" {
			t.Errorf("%v, saw %q; want an end with the context, after old and new", err, seen)
		}
	})
}

func pay(ctx, later context.Context, s *zk.Session, paid []byte, version int32) error {
	_, err := s.Set(ctx, "/orders/17", paid, version)
	if zk.MaybeApplied(err) { // retry with a live context; the version prevents a double write
		_, err = s.Set(later, "/orders/17", paid, version)
		if errors.Is(err, zk.ErrBadVersion) {
			return nil // the first attempt or another writer succeeded: read to find out
		}
	}
	return err
}

func untilCanceled(ctx context.Context, work func(context.Context) error) {
	if err := recipes.Again(ctx, work); !recipes.Ended(ctx, err) {
		log.Print(err)
	}
}

func TestErrorsGuideRuns(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l, err := c.Leader(ctx)
		must(t, err)
		s, err := c.Member((l + 1) % 3).Session(ctx)
		must(t, err)
		_, err = s.Create(ctx, "/orders/17", nil, zk.Persistent|zk.Parents)
		must(t, err)
		c.DropForwards((l+1)%3, 1) // the leader gets the write, but its response is lost
		waiting, stop := context.WithCancel(ctx)
		stop()
		if err := pay(waiting, ctx, s, []byte("paid"), 0); err == nil || zk.MaybeApplied(err) {
			t.Errorf("a write that was never sent: %v, want an error that is certainly not applied", err)
		}
		must(t, pay(ctx, ctx, s, []byte("paid"), 0))

		working, stop := context.WithCancel(ctx)
		untilCanceled(working, func(ctx context.Context) error { stop(); return ctx.Err() })
	})
}

// The page lists every error that a program can get.
func TestErrorsAreListed(t *testing.T) {
	text, err := os.ReadFile("../../../docs/errors.md")
	must(t, err)
	names := 0
	errorName := regexp.MustCompile(`^Err[A-Z]|^[A-Z]\w+Error$`)
	for _, pkg := range []string{"zk", "recipes"} {
		files, err := filepath.Glob(map[string]string{"zk": "../../../*.go", "recipes": "../../../recipes/*.go"}[pkg])
		must(t, err)
		for _, name := range files {
			file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
			must(t, err)
			ast.Inspect(file, func(n ast.Node) bool {
				var exported string
				doc := ""
				switch n := n.(type) {
				case *ast.FuncDecl:
					return false
				case *ast.ValueSpec:
					exported, doc = n.Names[0].Name, n.Doc.Text()
				case *ast.TypeSpec:
					exported = n.Name.Name
				}
				if strings.HasSuffix(name, "_test.go") || !errorName.MatchString(exported) {
					return true
				}
				names++
				if !strings.Contains(string(text), pkg+"."+exported+"`") && !isPortOnly(exported, doc) {
					t.Errorf("docs/errors.md does not mention %s.%s", pkg, exported)
				}
				return true
			})
		}
	}
	if names < 50 {
		t.Errorf("there are %d errors, want at least 50", names)
	}
}

// isPortOnly reports whether only clients of the ZooKeeper port, or programs
// that serve them, can get an error.
func isPortOnly(name, doc string) bool {
	switch name {
	case "ErrMarshalling", "ErrTimeout", "ErrUnknownSession", "ErrNotReadOnly", "ErrEphemeralOnLocalSession", "ErrNoWatch", "ErrStream":
		return true
	}
	return strings.Contains(doc, "ZooKeeper's")
}
