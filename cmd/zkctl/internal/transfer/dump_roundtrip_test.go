// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/test/testsize"
)

var seeds = flag.Uint64("seeds", 0, "how many random trees TestRoundTrips copies; 0 lets the size of the run decide")

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

func anyone(p zk.Perm) zk.ACL { return zk.ACL{Perm: p, Scheme: "world", ID: "anyone"} }

func digest(p zk.Perm, user string) zk.ACL {
	return zk.ACL{Perm: p, Scheme: "digest", ID: zk.DigestID(user)}
}

// randomACL returns an ACL that the ensemble's clients can read in full.
func randomACL(r *rand.Rand, users []string) []zk.ACL {
	some := func() zk.Perm { return zk.Perm(r.IntN(32)) }
	choices := [][]zk.ACL{
		zk.OpenACL(),
		{anyone(zk.PermRead)},
		{anyone(zk.PermRead | some())},
		{{Perm: zk.PermRead | some(), Scheme: "ip", ID: "127.0.0.0/8"}, {Perm: some(), Scheme: "ip", ID: "::1"}},
		{anyone(zk.PermRead | zk.PermAdmin), digest(some(), "j\xfcrgen:1"), {Scheme: "digest", ID: "odd:x"}},
		{anyone(zk.PermRead), {Perm: some(), Scheme: "x509", ID: `CN=a:b,O="c, d"`}},
	}
	for _, user := range users {
		choices = append(choices, []zk.ACL{digest(zk.PermRead|zk.PermAdmin|some(), user), digest(some(), "bob:2")},
			[]zk.ACL{digest(zk.PermAll, user)})
	}
	return pick(r, choices...)
}

func randomData(r *rand.Rand) []byte {
	noise := make([]byte, pick(r, 1, 3, 2000, 40_000))
	for i := range noise {
		noise[i] = byte(r.Uint32())
	}
	return pick(r, nil, []byte{}, noise, []byte(pick(r,
		"\ufeff<a/>\ufeff", "a\r\nb\rc\n", "\x00\u2028\ufffd😀", `\ud800 "\`, "Z\xfcrich", "null", `{"backup":1}`)))
}

// fill gives the ensemble a random tree.
func (e *ensemble) fill(r *rand.Rand) {
	dirs, made := []string{""}, map[string]bool{"/zookeeper": true}
	for range 60 {
		dir := pick(r, dirs...)
		path := dir + "/" + pick(r, "a", "a b", "a.b", "a-", "é€", `"\`, "...", "<&>", "\ufeff", "zookeeper", "host1",
			"build-20261224093000", "1798192000", "2026122409", "99999999999999999999", strings.Repeat("n", 5000))
		mode := pick(r, zk.Persistent, zk.Persistent, zk.Persistent, zk.Sequential, zk.Container,
			zk.Ephemeral, zk.Ephemeral|zk.Sequential)
		if made[path] || len(path) > 16_000 {
			continue
		}
		op := zk.OpCreate(path, randomData(r), mode).WithACL(randomACL(r, e.users)...)
		if mode&(zk.Ephemeral|zk.Container) == 0 && r.IntN(6) == 0 {
			op = op.WithTTL(time.Hour + time.Duration(r.IntN(1000))*time.Millisecond)
		}
		result, err := e.super.Do(e.t.Context(), op)
		must(e.t, err)
		made[result.Path] = true
		if r.IntN(8) == 0 {
			e.do(zk.OpDelete(result.Path, zk.AnyVersion))
		} else if mode&zk.Ephemeral == 0 {
			dirs = append(dirs, result.Path)
		}
	}
	// One znode is large, up to the limit of a request.
	path := pick(r, dirs[1:]...)
	size := pick(r, 600_000, tree.MaxRequest-setOverhead-len(path))
	e.do(zk.OpSet(path, bytes.Repeat([]byte("x"), size), zk.AnyVersion))
}

// kept lists what a copy method preserves besides paths, data, ACLs and modes.
type kept struct{ counters bool }

func (e *ensemble) wantZnodes(want []*Record, k kept) {
	e.t.Helper()
	got := e.znodes()
	if len(got) != len(want) {
		e.t.Fatalf("%d znodes instead of %d", len(got), len(want))
	}
	next, _ := backup.NextSequences(want)
	for i, w := range want {
		g, least := got[i], next[w.Path]
		if k.counters {
			least = w.Creates
		}
		switch {
		case g.Path != w.Path:
			e.t.Fatalf("%.99q instead of %.99q", g.Path, w.Path)
		case !bytes.Equal(g.Data, w.Data) || (g.Data == nil) != (w.Data == nil):
			e.t.Errorf("%.99q has the data %.40q instead of %.40q", g.Path, g.Data, w.Data)
		case !slices.Equal(g.ACL, w.ACL):
			e.t.Errorf("%.99q has the ACL %q instead of %q", g.Path, g.ACL, w.ACL)
		case g.Container != w.Container || g.TTL != w.TTL:
			e.t.Errorf("%.99q: container %v and TTL %v instead of %v and %v",
				g.Path, g.Container, g.TTL, w.Container, w.TTL)
		case g.Creates < least || g.Creates > w.Creates:
			e.t.Errorf("%.99q has had %d children, not %d to %d", g.Path, g.Creates, least, w.Creates)
		}
	}
}

// TestRoundTrips copies random trees with every method.
func TestRoundTrips(t *testing.T) {
	t.Parallel()
	n := cmp.Or(*seeds, testsize.Scale[uint64](1, 4, 8))
	for seed := uint64(1); seed <= n; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			users := []string{"ann:1"}[:seed%2]
			source := newEnsemble(t, users...)
			source.fill(rand.New(rand.NewPCG(seed, 0)))
			want := source.znodes()
			saved, exported := source.dump("/", false)
			ways := map[string]func(e *ensemble){
				"restore": func(e *ensemble) {
					must(e.t, e.restore(saved, "/", ""))
					e.wantZnodes(want, kept{})
				},
				"restore of a member's backup": func(e *ensemble) {
					must(e.t, e.restore(source.memberBackup(), "/", ""))
					e.wantZnodes(want, kept{})
				},
				"Member.Restore": func(e *ensemble) {
					e.restoreOnMember(saved)
					e.wantZnodes(want, kept{counters: true})
				},
				"import": func(e *ensemble) {
					must(e.t, e.importText(string(exported)))
					e.wantZnodes(want, kept{})
				},
				"migrate": func(e *ensemble) {
					_, err := e.migrate(source, Migration{})
					must(e.t, err)
					e.wantZnodes(want, kept{counters: true})
					if !strings.Contains(e.notes.String(), "both are the same") {
						e.t.Errorf("it says %s, want \"both are the same\"", &e.notes)
					}
				},
			}
			for name, way := range ways {
				t.Run(name, func(t *testing.T) { way(newEnsemble(t, users...)) })
			}
		})
	}
}
