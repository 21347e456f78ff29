// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// writeCheck knows which znodes were written. Each write has a name of its own,
// to which the ensemble adds a number: a write that took effect twice shows.
type writeCheck struct {
	mu    sync.Mutex
	named int
	took  map[string]bool // by name: whether it took effect for certain; otherwise it may have
	wrong error
}

func newWriteCheck() *writeCheck { return &writeCheck{took: map[string]bool{}} }

// one writes one znode.
func (c *writeCheck) one(ctx context.Context, s *zk.Session, prefix string) error {
	c.mu.Lock()
	c.named++
	name := fmt.Sprintf("%s.%d-", prefix, c.named)
	c.mu.Unlock()
	z, err := s.Create(ctx, name, []byte(strings.Repeat("x", 150)), zk.Sequential)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil && !strings.HasPrefix(z.Path, name):
		c.wrong = cmp.Or(c.wrong, fmt.Errorf("%s was answered with %s", name, z.Path))
	case err == nil:
		c.took[name] = true
	case zk.MaybeApplied(err):
		c.took[name] = false
	}
	return err
}

// check compares with the znodes that a member has (P1, P3).
func (c *writeCheck) check(paths []string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.wrong != nil {
		return c.wrong
	}
	times := map[string]int{}
	for _, path := range paths {
		if name := strings.TrimRight(path, "0123456789"); strings.Contains(name, ".") {
			times[name]++
		}
	}
	var lost []string
	for name, took := range c.took {
		if took && times[name] == 0 {
			lost = append(lost, name)
		}
	}
	if len(lost) > 0 {
		slices.Sort(lost)
		return fmt.Errorf("%d of %d acknowledged writes are not there: %s to %s", len(lost), len(c.took), lost[0], lost[len(lost)-1])
	}
	for name, n := range times {
		if _, known := c.took[name]; !known || n > 1 {
			return fmt.Errorf("%s is there %d times; known to its writer: %v", name, n, known)
		}
	}
	return nil
}

// write is a member's client: it writes one znode after the other until the
// member leaves.
func (e *memberRun) write(i int, random *rand.Rand) {
	for sleep(e.whole, millis(random.IntN(100))) && e.belongs(i) {
		ctx, cancel := context.WithTimeout(e.whole, millis(1+random.IntN(4000)))
		if s, err := e.session(ctx, i); err == nil {
			e.writes.one(ctx, s, "/"+zktest.Name(i))
		}
		cancel()
	}
}

// sample compares the znodes of members at equal zxids, again and again (P18).
func (e *memberRun) sample() {
	for sleep(e.whole, 2*time.Second) {
		for _, i := range e.members() {
			if !e.c.Up(i) {
				continue
			}
			m := e.c.Member(i)
			if sum, zxid, err := fingerprint(m, e.stamps.seeZnode); err == nil {
				if err := e.digests.take(m.ID(), sum, zxid); err != nil {
					e.t.Error(err)
				}
			}
		}
	}
}

// tree returns all znodes of a member, by path.
func tree(m *zk.Member) (znodes map[string]string, zxid zk.Zxid, err error) {
	znodes = map[string]string{}
	err = m.View(context.Background(), func(v *zk.View) error {
		zxid = v.Zxid()
		for z, err := range v.Walk("/") {
			if err != nil {
				return err
			}
			znodes[z.Path] = fmt.Sprintf("%q %+v", z.Data, z.Stat)
		}
		return nil
	})
	return znodes, zxid, err
}

// differ names the first paths that are not the same in two trees.
func differ(a, b map[string]string) error {
	var paths []string
	for path, z := range a {
		if b[path] != z {
			paths = append(paths, path)
		}
	}
	for path := range b {
		if _, ok := a[path]; !ok {
			paths = append(paths, path)
		}
	}
	if len(paths) == 0 {
		return nil
	}
	slices.Sort(paths)
	first := paths[0]
	return fmt.Errorf("%d znodes, %d znodes, %d paths differ, the first is %s: %s, %s", len(a), len(b), len(paths), first, cmp.Or(a[first], "missing"), cmp.Or(b[first], "missing"))
}

// atRest compares whole trees when no client writes any more, and looks for
// every write on every member.
func (e *memberRun) atRest() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := e.c.Quiesce(ctx); err != nil {
		return err
	}
	var trees []map[string]string
	ids := e.members()
	for at := zk.Zxid(-1); len(trees) < len(ids); { // a session may still expire, and a container be reaped
		znodes, zxid, err := tree(e.c.Member(ids[len(trees)]))
		if err != nil {
			return err
		}
		if zxid != at {
			trees, at = nil, zxid
			if !sleep(ctx, 100*time.Millisecond) {
				return fmt.Errorf("members do not come to rest: %s is at %v", zktest.Name(ids[0]), zxid)
			}
			continue
		}
		trees = append(trees, znodes)
	}
	errs := []error{e.stamps.err}
	for n, i := range ids {
		if err := differ(trees[0], trees[n]); err != nil {
			errs = append(errs, fmt.Errorf("%s and %s: %w", zktest.Name(ids[0]), zktest.Name(i), err))
		}
		if err := e.writes.check(slices.Collect(maps.Keys(trees[n]))); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", zktest.Name(i), err))
		}
	}
	return errors.Join(errs...)
}

func TestWriteChecker(t *testing.T) {
	c := newWriteCheck()
	c.took["/a.1-"], c.took["/a.2-"] = true, false
	for _, have := range []struct {
		ok    bool
		paths []string
	}{
		{true, []string{"/", "/a.1-0000000001"}},
		{true, []string{"/a.1-0000000001", "/a.2-0000000002"}},
		{false, []string{"/a.2-0000000002"}},
		{false, []string{"/a.1-0000000001", "/a.1-0000000002"}},
		{false, []string{"/a.1-0000000001", "/a.3-0000000002"}},
	} {
		if err := c.check(have.paths); (err == nil) != have.ok {
			t.Errorf("%v: got %v, want it to pass: %v", have.paths, err, have.ok)
		}
	}
	one, two := map[string]string{"/": "a", "/x": "b"}, map[string]string{"/": "a"}
	if differ(one, one) != nil || differ(one, two) == nil || differ(two, one) == nil || differ(two, map[string]string{"/": "b"}) == nil {
		t.Error("trees that differ are taken for equal, or equal ones for different")
	}
}
