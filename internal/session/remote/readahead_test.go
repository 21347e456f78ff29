// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/readahead"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// Reads that were sent ahead have the results and the errors of ordinary reads,
// and take one round trip together.
func TestReadsAheadShareARoundTrip(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		hosted, s := rig.Session(t, ctx, c.Member(0)), rig.RemoteSession(t, ctx, c, "client").Sub("/app")
		for range 3 {
			rig.Create(t, ctx, hosted, "/app/q/entries/entry-100-", zk.Sequential|zk.Parents)
		}
		_, err := hosted.Do(ctx, zk.OpCreate("/app/hidden", nil, zk.Persistent).WithACL(zk.ACL{Perm: zk.PermWrite, Scheme: "world", ID: "anyone"}))
		must(t, err)
		paths := []string{"/", "/q/entries", "/q/entries/entry-100-0000000002", "/hidden", "/absent", "/bad//path"}
		const roundTrip = 10 * time.Millisecond
		c.ClientNetwork().Latency(roundTrip/2, roundTrip/2)
		read := func(ctx context.Context) (lines []string, trips int) {
			note := func(results ...any) { lines = append(lines, fmt.Sprintln(results...)) }
			must(t, s.View(ctx, func(v *zk.View) error {
				began := time.Now()
				ahead := readahead.Of(ctx)
				for _, p := range paths {
					ahead.Expect(readahead.Get(p), readahead.Exists(p), readahead.Names(p, "entry-100-0000000000"),
						readahead.Sequential(p), readahead.Preceding(p), readahead.ViewGet(p))
				}
				ahead.Expect(readahead.Front("/q/entries"))
				for _, p := range slices.Backward(paths) {
					note(s.GetString(ctx, p))
					note(s.Exists(ctx, p))
					for name, err := range s.ChildrenSeq(ctx, p, "entry-100-0000000000") {
						note(name, err)
					}
					for z, err := range s.Sequential(ctx, p) {
						note(z, err)
					}
					note(s.Preceding(ctx, p, func(string) bool { return true }))
					note(v.Get(p))
				}
				note(s.QueueFront(ctx, "/q"))
				trips = int(time.Since(began) / roundTrip)
				return nil
			}))
			return lines, trips
		}
		want, _ := read(ctx)
		reading, ahead := readahead.Begin(ctx, s)
		if got, trips := read(reading); !slices.Equal(got, want) || trips != 1 || ahead.Missed() {
			t.Errorf("in %d round trips, missed %v: got\n%q\nwant in one:\n%q", trips, ahead.Missed(), got, want)
		}
	})
}

// After each of these steps, a read must not get the reply that was sent ahead.
func TestReadAheadIsNotUsedWhenOutdated(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		hosted, s := rig.Session(t, ctx, c.Member(0)), rig.RemoteSession(t, ctx, c, "client")
		other := rig.RemoteSession(t, ctx, c, "other")
		for name, step := range map[string]func(ctx context.Context, path string) (*zk.Session, error){
			"write": func(ctx context.Context, _ string) (*zk.Session, error) {
				_, err := s.Set(ctx, "/", nil, zk.AnyVersion)
				return s, err
			},
			"watch": func(ctx context.Context, _ string) (*zk.Session, error) {
				_, _, _, err := s.ExistsW(ctx, "/")
				return s, err
			},
			"same read": func(ctx context.Context, path string) (*zk.Session, error) {
				_, _, err := s.Exists(ctx, path)
				return s, err
			},
			"sync":          func(ctx context.Context, _ string) (*zk.Session, error) { return s, s.Sync(ctx) },
			"forget":        func(ctx context.Context, _ string) (*zk.Session, error) { readahead.Of(ctx).Forget(); return s, nil },
			"other session": func(context.Context, string) (*zk.Session, error) { return other, nil },
		} {
			path := "/" + name
			reading, ahead := readahead.Begin(ctx, s)
			ahead.Expect(readahead.Exists(path))
			time.Sleep(time.Second)
			rig.Create(t, ctx, hosted, path, zk.Persistent)
			reader, err := step(reading, path)
			must(t, err)
			if _, found, err := reader.Exists(reading, path); !found || err != nil {
				t.Errorf("%s: found %v, %v; want the new znode", name, found, err)
			}
		}
	})
}

// Callers that keep giving up during an outage leave no requests behind, and a
// caller that keeps waiting gets its answer.
func TestReadsAheadEndWithTheirConnection(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.RemoteSession(t, ctx, c, "client")
		before := c.Member(0).Stats().Reads
		c.ClientNetwork().Cut("client", zktest.Name(0))
		reading, patient := readahead.Begin(ctx, s)
		patient.Expect(readahead.Exists("/"))
		for range 100 {
			_, ahead := readahead.Begin(ctx, s)
			ahead.Expect(readahead.Exists("/"))
			time.Sleep(s.Timeout() / 200)
		}
		c.ClientNetwork().Reset("client", zktest.Name(0))
		synctest.Wait()
		c.ClientNetwork().Heal()
		if _, found, err := s.Exists(reading, "/"); !found || err != nil || !patient.Missed() {
			t.Errorf("found %v, %v, missed %v; want the root from a new request", found, err, patient.Missed())
		}
		if n := c.Member(0).Stats().Reads - before; n > 10 {
			t.Errorf("%d reads after the outage, want about one", n)
		}
	})
}
