// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// A Tree has no session to manage, and recipes treat it as one that never ends.
func TestTreeSurvivesExpiry(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		app := recipes.NewTree(source(ctx, c.Member(0)), "/app")
		some, stop := context.WithCancel(ctx)
		seen := make(chan string, 100)
		go func() {
			defer close(seen)
			for z, err := range app.Watch(some, "/a/b") {
				if err != nil {
					return
				}
				seen <- z.Data
			}
		}()
		soon(t, "nothing is shown", seen)
		for i := range 3 {
			want := fmt.Sprint(i)
			must(t, app.Put(ctx, "/a/b", []byte(want)))
			data, st, err := app.Get(ctx, "/a/b")
			if string(data) != want || err != nil {
				t.Errorf("got %q, %v, want %q", data, err, want)
			}
			if got := soon(t, "the change is not shown", seen); got != want {
				t.Errorf("%q is shown, want %q", got, want)
			}
			_, err = app.Set(ctx, "/a/b", []byte("x"), st.Version)
			must(t, err)
			soon(t, "the change is not shown", seen)
			_, err = app.Txn(ctx, zk.OpCheck("/a/b", st.Version))
			wants(t, err, zk.ErrBadVersion)
			must(t, recipes.NewLock(app, "/lock").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
				if h.Path()[:6] != "/lock/" {
					t.Errorf("%s is locked, want a znode below /lock", h.Path())
				}
				return nil
			}))
			expire(t, ctx, c, 0)
		}
		_, err := app.Create(ctx, "/c", nil, zk.Ephemeral)
		must(t, err)
		if names, err := app.Children(ctx, "/"); !slices.Contains(names, "c") || err != nil {
			t.Errorf("got %q, %v, want a child c", names, err)
		}
		must(t, app.Delete(ctx, "/c", zk.AnyVersion))
		if _, ok, err := app.Exists(ctx, "/c"); ok || err != nil {
			t.Errorf("got %v, %v, want no znode", ok, err)
		}
		stop()
		for range seen {
		}
	})
}
