// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// A View that is open when a snapshot is installed keeps showing its moment,
// and the session's reads never go back (P7).
func TestViewSurvivesAnInstalledSnapshot(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		f := (l + 1) % 3
		w, r := rig.Session(t, ctx, c.Member(l)), rig.Session(t, ctx, c.Member(f))
		for i := range 300 {
			_, err := w.Create(ctx, fmt.Sprintf("/d/%03d", i), []byte("old"), zk.Parents)
			must(t, err)
		}
		must(t, c.Quiesce(ctx))
		c.Isolate(f)
		must(t, r.View(ctx, func(v *zk.View) error {
			seen := r.LastZxid()
			step, stop := iter.Pull2(v.Walk("/d"))
			defer stop()
			n := 0
			take := func(most int) {
				for ; most > 0; most-- {
					z, err, ok := step()
					if !ok {
						return
					}
					must(t, err)
					if n > 0 && (z.Data != "old" || z.Path != fmt.Sprintf("/d/%03d", n-1)) {
						t.Fatalf("znode %d is %+v, want /d/%03d with \"old\"", n, z, n-1)
					}
					n++
				}
			}
			take(100)
			for i := range 300 {
				_, err := w.Set(ctx, fmt.Sprintf("/d/%03d", i), []byte("new"), zk.AnyVersion)
				must(t, err)
			}
			must(t, w.Delete(ctx, "/d/250", zk.AnyVersion))
			must(t, c.Member(l).Compact(ctx))
			must(t, c.Member((l+2)%3).Compact(ctx))
			c.Heal()
			must(t, c.Quiesce(ctx))
			if now := r.LastZxid(); now <= seen {
				t.Errorf("at %v after %v, want a greater zxid", now, seen)
			}
			if z, err := v.Get("/d/250"); err != nil || z.Data != "old" {
				t.Errorf("the View shows %+v, %v; want \"old\"", z, err)
			}
			if _, _, err := r.Get(ctx, "/d/250"); !errors.Is(err, zk.ErrNoNode) {
				t.Errorf("the session reads what is gone: %v, want ErrNoNode", err)
			}
			take(1000)
			if n != 301 {
				t.Errorf("%d znodes, want 301", n)
			}
			return nil
		}))
		if kept := c.Member(f).Stats().KeptBytes; kept != 0 {
			t.Errorf("%d bytes are kept for no View, want 0", kept)
		}
		time.Sleep(time.Second)
		must(t, c.Quiesce(ctx))
	})
}

// A backup is the state of one zxid, whatever is written meanwhile, and has no
// session passwords.
func TestBackupIsTheStateOfOneZxid(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	alice := rig.SessionAs(t, ctx, m, rig.Auth("digest", "alice:secret"))
	rig.Create(t, ctx, alice, "/hers", zk.Ephemeral)
	for i := range 200 {
		rig.Create(t, ctx, s, fmt.Sprintf("/n%03d", i), zk.Persistent)
	}
	var first, second bytes.Buffer
	a, err := m.Backup(ctx, &first)
	must(t, err)
	b, err := m.Backup(ctx, &second)
	must(t, err)
	if a != m.Applied() || a != b || !bytes.Equal(first.Bytes(), second.Bytes()) {
		t.Errorf("backups of %v and %v, %d and %d bytes; want equal ones of %v", a, b, first.Len(), second.Len(), m.Applied())
	}
	if bytes.Contains(first.Bytes(), alice.Listener().Password()) || bytes.Contains(first.Bytes(), []byte("alice")) {
		t.Error("the output has the session's password or identity, want neither")
	}
	ended, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := m.Backup(ended, &first); !errors.Is(err, context.Canceled) {
		t.Errorf("with an ended context: %v, want context.Canceled", err)
	}
}
