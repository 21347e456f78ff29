// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"testing"

	"github.com/zk/zk/recipes"
)

// A reader's cost does not grow with the readers, and it finds the nearest writer
// among them (RW-L1).
func TestRWLockAmongManyReaders(t *testing.T) {
	for _, layout := range []recipes.Layout{recipes.Curator, recipes.Kazoo} {
		t.Run(layout.String(), func(t *testing.T) {
			onOneMember(t, func(t *testing.T, ctx context.Context, sc *scene) {
				l := rwLock(sc.s[0])
				l.Layout = layout
				var in []*recipes.Held
				for range 300 {
					in = append(in, granted(t, start(ctx, l.RLock)))
				}
				for _, lock := range []call{l.RLock, l.TryRLock} {
					if p := spendOn(sc.c.Member(0), func() { in = append(in, granted(t, start(ctx, lock))) }); p.Scanned > 50 {
						t.Errorf("a reader among 300 costs %+v, want at most 50 scanned", p)
					}
				}
				var writers [2]<-chan attempt
				var readers [2][]<-chan attempt
				for i := range writers {
					writers[i] = sc.joins(t, ctx, 0, 1, l.Lock)
					for range 10 {
						readers[i] = append(readers[i], sc.joins(t, ctx, 0, 1, l.RLock))
					}
				}
				_, err := l.TryRLock(ctx)
				wants(t, err, recipes.ErrNotAcquired)
				for i := range writers {
					for _, h := range in {
						must(t, h.Release(ctx))
					}
					w := granted(t, writers[i])
					waiting(t, readers[i][9])
					must(t, w.Release(ctx))
					in = nil
					for _, r := range readers[i] {
						in = append(in, granted(t, r))
					}
				}
				for _, h := range in {
					must(t, h.Release(ctx))
				}
			})
		})
	}
}
