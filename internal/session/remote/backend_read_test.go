// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// transcript reads a tree in every way, and returns all results and errors as
// text.
func transcript(ctx context.Context, s *zk.Session, paths []string) (lines []string) {
	note := func(results ...any) { lines = append(lines, fmt.Sprintf("%#v", fmt.Sprintln(results...))) }
	for _, p := range paths {
		data, st, err := s.Get(ctx, p, zk.Linearizable)
		note(p, len(data), data == nil, st, err)
		note(s.Exists(ctx, p, zk.Fresh(time.Minute)))
		note(s.Children(ctx, p))
		note(s.GetACL(ctx, p))
		for _, after := range []string{"", "n-0000000100", "n-0000000100/x"} {
			for name, err := range s.ChildrenSeq(ctx, p, after) {
				note(name, err)
			}
			for z, err := range s.SequentialAfter(ctx, p, after) {
				note(z.Path, len(z.Data), z.Stat, err)
			}
		}
		for _, suffix := range []string{"", "7", "0000000000", "none"} {
			z, ok, err := s.Preceding(ctx, p, func(name string) bool { return strings.HasSuffix(name, suffix) })
			note(z.Path, len(z.Data), z.Stat, ok, err)
		}
		for z, err := range s.Walk(ctx, p) {
			note(z.Path, len(z.Data), z.Stat, err)
		}
		note(s.View(ctx, func(v *zk.View) error {
			note(v.Prev(p, "n-0000000100"))
			note(v.Prev(p, ""))
			for name, err := range v.Children(p) {
				z, missed := v.Get(strings.TrimSuffix(p, "/") + "/" + name)
				note(name, err, z.Path, len(z.Data), z.Stat, missed)
			}
			_, err := v.Get(p)
			return err
		}))
	}
	return lines
}

// A remote session reads what a member's session reads, errors included, across
// pages of every kind (RS-9).
func TestRemoteReadsAsHosted(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		hosted, remote := rig.Session(t, ctx, c.Member(0)), rig.RemoteSession(t, ctx, c, "client")
		hidden := zk.ACL{Perm: zk.PermAll &^ zk.PermRead &^ zk.PermAdmin, Scheme: "world", ID: "anyone"}
		rig.Create(t, ctx, hosted, "/app/dir", zk.Parents)
		for i := range 300 {
			op := zk.OpCreate("/app/dir/n-", make([]byte, []int{0, 3, 5000, 100_000}[i%4*(i%5/4)]), zk.Sequential)
			if i%50 == 17 {
				op = op.WithACL(hidden)
			}
			r, err := hosted.Do(ctx, op)
			must(t, err)
			if i%10 == 7 {
				rig.Create(t, ctx, hosted, r.Path+"/a/b/c", zk.Parents)
			}
		}
		paths := []string{
			"/", "/dir", "/dir/n-0000000000", "/dir/n-0000000017", "/dir/n-0000000018", "/dir/n-0000000299",
			"/dir/n-0000000007/a", "/missing", "relative", "/bad/",
		}
		want, got := transcript(ctx, hosted.Sub("/app"), paths), transcript(ctx, remote.Sub("/app"), paths)
		for i := range min(len(got), len(want)) {
			if got[i] != want[i] {
				t.Fatalf("result %d is %.300s, want %.300s", i, got[i], want[i])
			}
		}
		if len(got) != len(want) || len(got) < 2000 {
			t.Errorf("%d results, want %d", len(got), len(want))
		}
		synctest.Wait()
		if d := remote.Now().Sub(hosted.Now()).Abs(); d > time.Millisecond || remote.LastZxid() != hosted.LastZxid() {
			t.Errorf("the time differs by %v, the zxid is %v and %v; want at most 1ms and the same zxid", d, remote.LastZxid(), hosted.LastZxid())
		}
	})
}
