// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// Each kind of operation in a transaction has its result as of that operation
// (DM-55, DM-59).
func TestTxnReturnsAResultForEachOp(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	rig.Create(t, ctx, s, "/p", zk.Persistent)
	before := m.Applied()
	results, err := s.Sub("/p").Txn(ctx,
		zk.OpCreate("/a", []byte("x"), zk.Persistent),
		zk.OpCreate("/a/n-", nil, zk.Ephemeral|zk.Sequential),
		zk.OpCreate("/ttl", nil, zk.Persistent).WithTTL(time.Hour),
		zk.OpCreate("/c/d", nil, zk.Parents|zk.Container),
		zk.OpSet("/a", []byte("one"), 0),
		zk.OpSet("/a", nil, 1),
		zk.OpCheck("/a", 2),
		zk.OpCheckCreated("/a", zk.Token(before+1)),
		zk.OpCheckAbsent("/b"),
		zk.OpCheckChildren("/a", zk.Equal, 1),
		zk.OpDelete("/ttl", zk.AnyVersion),
	)
	must(t, err)
	z := before + 1
	if m.Applied() != z {
		t.Errorf("it took %d zxids, want %d", m.Applied()-before, z-before)
	}
	for i, want := range []string{"/a 0 1", "/a/n-0000000000 0 0", "/ttl 0 0", "/c/d 0 0", "/a 1 3", "/a 2 0", "/a 0 0", "/a 0 0", "/b 0 0", "/a 0 0", "/ttl 0 0"} {
		r := results[i]
		if got := fmt.Sprint(r.Path, " ", r.Stat.Version, " ", r.Stat.DataLength); got != want {
			t.Errorf("step %d: %s, want %s", i, got, want)
		}
		if written := i < 6; written != (r.Stat.Mzxid == z) || !written && r.Stat != (zk.Stat{}) { // deletes and checks have none
			t.Errorf("step %d: %+v; want a stat at %v for a write, and none otherwise", i, r.Stat, z)
		}
	}
	if results[1].Stat.EphemeralOwner != s.ID() || results[4].Stat.NumChildren != 1 {
		t.Errorf("got %+v, %+v, want an ephemeral of the session, and a parent with one child", results[1].Stat, results[4].Stat)
	}
}

// A failing operation rolls back the others and is named; the codes that a
// listener sends are those of ZooKeeper (DM-57, DM-58).
func TestFailedOpRollsBackTheTxn(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	rig.Create(t, ctx, s, "/a", zk.Persistent)
	ops := []zk.Op{zk.OpSet("/a", []byte("x"), 0), zk.OpCreate("/b", nil, zk.Sequential), zk.OpCheckAbsent("/a"), zk.OpDelete("/missing", zk.AnyVersion)}
	_, err := s.Txn(ctx, ops...)
	failed, ok := errors.AsType[*zk.TxnError](err)
	if !ok || failed.Index != 2 || len(failed.Steps) != 4 || !errors.Is(err, zk.ErrGuard) || errors.Is(err, zk.ErrRolledBack) || zk.MaybeApplied(err) {
		t.Fatalf("got %v, %+v, want ErrGuard at step 2 of 4, not applied", err, failed)
	}
	for i, e := range failed.Steps {
		if want := i != 2; errors.Is(e, zk.ErrRolledBack) != want {
			t.Errorf("step %d: %v, want ErrRolledBack: %t", i, e, want)
		}
	}
	if e, _ := errors.AsType[*zk.Error](err); e.Path != "/a" || !strings.Contains(err.Error(), "operation 2") {
		t.Errorf("%q says too little, want the path /a and \"operation 2\"", err)
	}
	call := <-s.Listener().Go(ctx, nil, ops...).Done
	if got := fmt.Sprint([]zk.Code(call.Codes)); call.Zxid != m.Applied() || len(call.Codes) != 4 || call.Codes[0] != 0 || call.Codes[1] != 0 || call.Codes[2] != zk.ErrGuard || call.Codes[3] != zk.ErrInconsistent {
		t.Errorf("codes %s at %v; want 0, 0, ErrGuard and ErrInconsistent at %v", got, call.Zxid, m.Applied())
	}
	if data, st, err := s.Get(ctx, "/a"); err != nil || data != nil || st.Version != 0 {
		t.Errorf("got %q, %+v, %v, want no data at version 0", data, st, err)
	}
	// A single operation that fails has its own code and no more.
	_, err = s.Do(ctx, ops[2])
	if failed, ok := errors.AsType[*zk.TxnError](err); ok || !errors.Is(err, zk.ErrGuard) {
		t.Errorf("got %v, %v, want ErrGuard without a TxnError", err, failed)
	}
	_, err = s.Txn(ctx, ops[2])
	if failed, ok := errors.AsType[*zk.TxnError](err); !ok || failed.Index != 0 || !errors.Is(err, zk.ErrGuard) {
		t.Errorf("got %v, %v, want ErrGuard with a TxnError at step 0", err, failed)
	}
	// A subtree is deleted alone (DM-55); the operation is refused before
	// anything is sent.
	before := m.Applied()
	_, err = s.Txn(ctx, zk.Op{}, ops[0])
	rig.Wants(t, err, zk.ErrBadArguments)
	if m.Applied() != before {
		t.Error("an invalid step took a zxid")
	}
}

// A transaction without operations succeeds and takes a zxid (DM-60); of a
// session that is over it fails like any other.
func TestEmptyTxnTakesAZxid(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := (rig.Leader(t, ctx, c) + 1) % 3
		s := rig.Session(t, ctx, c.Member(f))
		before := c.Member(f).Applied()
		results, err := s.Txn(ctx)
		must(t, err)
		if len(results) != 0 || c.Member(f).Applied() != before+1 {
			t.Errorf("%v, zxid %v after %v; want no results and the next zxid", results, c.Member(f).Applied(), before)
		}
		// It is sent while its session is being expired elsewhere.
		c.Isolate(f)
		time.Sleep(3 * s.Timeout())
		done := make(chan error, 1)
		go func() {
			_, err := s.Txn(ctx)
			done <- err
		}()
		time.Sleep(time.Second)
		c.Heal()
		err = <-done
		rig.Wants(t, err, zk.ErrSessionExpired)
		if zk.MaybeApplied(err) || err.Error() == "" {
			t.Errorf("got %v, want an error with a text that is not applied", err)
		}
	})
}

// A request that is too large is refused at once and takes no zxid (DM-93). One
// that just fits is accepted (DM-62).
func TestOversizeWritesAreRefusedAtOnce(t *testing.T) {
	for name, cfg := range map[string]zk.Config{"default": {}, "small": {MaxValueSize: 100, MaxTxnOps: 3}, "large": {MaxValueSize: 3 << 19}} {
		ctx, m, s := rig.Single(t, cfg)
		value, steps := max(cfg.MaxValueSize, 100), max(cfg.MaxTxnOps, 3)
		if name == "default" {
			value, steps = 1<<20, 1024
		}
		if name == "large" {
			steps = 1024
		}
		check := func(n int) []zk.Op {
			ops := make([]zk.Op, n)
			for i := range ops {
				ops[i] = zk.OpCheck("/", zk.AnyVersion)
			}
			return ops
		}
		_, err := s.Create(ctx, "/v", make([]byte, value), zk.Persistent)
		must(t, err)
		if data, st, err := s.Get(ctx, "/v"); err != nil || len(data) != value || st.DataLength != value {
			t.Errorf("%s: %d bytes, %v; want %d", name, len(data), err, value)
		}
		_, err = s.Txn(ctx, check(steps)...)
		must(t, err)
		var fits []zk.Op // a transaction of about a mebibyte
		for i := range min(steps, 16) {
			fits = append(fits, zk.OpCreate(fmt.Sprint("/fits-", i), make([]byte, min(value, 60<<10)), zk.Persistent))
		}
		_, err = s.Txn(ctx, fits...)
		must(t, err)

		before := m.Applied()
		_, err = s.Set(ctx, "/v", make([]byte, value+1), zk.AnyVersion)
		rig.Wants(t, err, zk.ErrTooLarge)
		_, err = s.Create(ctx, "/w", make([]byte, value+1), zk.Persistent)
		rig.Wants(t, err, zk.ErrTooLarge)
		_, err = s.Txn(ctx, check(steps+1)...)
		rig.Wants(t, err, zk.ErrTooLarge)
		if value > 1<<16 {
			half := make([]byte, value*3/4) // each is small enough, together they do not fit a log entry
			_, err = s.Txn(ctx, zk.OpSet("/v", half, zk.AnyVersion), zk.OpSet("/v", half, zk.AnyVersion), zk.OpSet("/v", half, zk.AnyVersion))
			rig.Wants(t, err, zk.ErrTooLarge)
		}
		var acl []zk.ACL
		for i := range 70_000 {
			acl = append(acl, zk.ACL{Perm: zk.PermAll, Scheme: "sasl", ID: fmt.Sprintf("somebody-with-a-long-name-%d", i)})
		}
		_, err = s.SetACL(ctx, "/v", acl, zk.AnyVersion)
		rig.Wants(t, err, zk.ErrTooLarge)
		call := <-s.Listener().Go(ctx, nil, zk.OpSet("/v", make([]byte, value+1), zk.AnyVersion)).Done
		rig.Wants(t, call.Error, zk.ErrTooLarge)
		if zk.MaybeApplied(err) || m.Applied() != before {
			t.Errorf("%s: what is too large took %d zxids, %v; want none, and certainly not applied", name, m.Applied()-before, err)
		}
	}
}

// No read on any member sees part of a transaction or of a deleted subtree. A
// read after the first event of one sees all of it (P5, DM-64).
func TestTxnIsAtomic(t *testing.T) {
	const width, rounds = 8, 60
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		w := rig.Session(t, ctx, c.Member(rig.Leader(t, ctx, c)))
		path := func(i int) string { return fmt.Sprint("/t/", i) }
		var ops []zk.Op
		for i := range width {
			ops = append(ops, zk.OpCreate(path(i), []byte("0"), zk.Parents))
		}
		_, err := w.Txn(ctx, ops...)
		must(t, err)
		must(t, c.Quiesce(ctx))
		// all returns the data that all znodes of the transactions share. If
		// one is missing, all must be.
		all := func(s *zk.Session) (value string, z zk.Zxid) {
			reads := []zk.ReadRequest{{Path: "/t", Children: true}}
			for i := range width {
				reads = append(reads, zk.ReadRequest{Path: path(i)})
			}
			got, z, err := s.Listener().MultiRead(ctx, reads...)
			if err != nil {
				t.Error(err)
				return "", z
			}
			there := got[0].Code == 0
			for i, r := range got[1:] {
				if (r.Code == 0) != there || there && (len(got[0].Names) != width || string(r.Data) != string(got[1].Data) || r.Stat.Mzxid != got[1].Stat.Mzxid) {
					t.Errorf("at %v: znode %d %q of %+v, %v; znode 0 %q, %v; want all of a transaction or none of it", z, i, r.Data, got[0].Names, r.Code, got[1].Data, got[1].Code)
				}
			}
			return string(got[1].Data), z
		}
		var watchers sync.WaitGroup
		for i := range c.Len() {
			s := rig.Session(t, ctx, c.Member(i))
			watch, err := s.Watch(ctx, "/t", zk.WatchSubtree)
			must(t, err)
			watchers.Go(func() {
				defer watch.Close()
				last := zk.Zxid(0)
				for ev := range watch.Events() {
					value, z := all(s)
					if ev.Type == zk.EventOverflow {
						continue
					}
					if ev.Zxid < last || z < ev.Zxid {
						t.Errorf("member %d: %+v after %v, read at %v; want events in order, and none ahead of a read", i, ev, last, z)
					}
					last = ev.Zxid
					if value == "end" {
						return
					}
				}
			})
			var readers sync.WaitGroup
			defer readers.Wait()
			readers.Go(func() {
				for value := ""; value != "end" && ctx.Err() == nil; {
					value, _ = all(s)
					if err := s.View(ctx, func(v *zk.View) error {
						n := 0
						first := ""
						for z, err := range v.Walk("/") {
							if err != nil {
								return err
							}
							if strings.HasPrefix(z.Path, "/t/") {
								n++
								if n == 1 {
									first = z.Data
								}
								if z.Data != first {
									t.Errorf("a View shows %q beside %q, want the same", z.Data, first)
								}
							}
						}
						if n != 0 && n != width {
							t.Errorf("a View shows %d znodes, want 0 or %d", n, width)
						}
						return nil
					}); err != nil {
						t.Error(err)
					}
					time.Sleep(time.Millisecond)
				}
			})
		}
		for round := range rounds {
			value := fmt.Append(nil, round)
			if round == rounds-1 {
				value = []byte("end")
			}
			ops := []zk.Op{}
			if round%5 == 3 {
				must(t, w.DeleteTree(ctx, "/t"))
				for i := range width {
					ops = append(ops, zk.OpCreate(path(i), value, zk.Parents))
				}
			} else {
				for i := range width {
					ops = append(ops, zk.OpSet(path(i), value, zk.AnyVersion))
				}
				if round%5 == 1 { // refused as a whole
					_, err := w.Txn(ctx, append(ops, zk.OpCheckAbsent("/"))...)
					rig.Wants(t, err, zk.ErrGuard)
				}
			}
			_, err := w.Txn(ctx, ops...)
			must(t, err)
			if round%3 == 0 {
				time.Sleep(time.Millisecond)
			}
		}
		watchers.Wait()
	})
}

// Preconditions on a znode's incarnation, absence and children decide the whole
// transaction, on the state at the time it is applied (E6).
func TestPreconditionsDecideTheWholeTxn(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		a, b := rig.Session(t, ctx, c.Member(0)), rig.Session(t, ctx, c.Member(1))
		// Two members race for one znode, and only one is told that it won.
		rig.Create(t, ctx, a, "/seats", zk.Persistent)
		for round := range 20 {
			var wins sync.WaitGroup
			won := make(chan string, 8)
			for i, s := range []*zk.Session{a, b, a, b} {
				wins.Go(func() {
					_, err := s.Txn(ctx, zk.OpCheckChildren("/seats", zk.Less, round+1), zk.OpCreate(fmt.Sprintf("/seats/%d-%d", round, i), nil, zk.Persistent))
					switch {
					case err == nil:
						won <- s.ID().String()
					case !errors.Is(err, zk.ErrGuard):
						t.Error(err)
					}
				})
			}
			wins.Wait()
			if len(won) != 1 {
				t.Fatalf("round %d: %d won, want 1", round, len(won))
			}
		}
		// A token names one incarnation.
		old := zk.Token(rig.Create(t, ctx, a, "/r", zk.Persistent).Stat.Czxid)
		must(t, a.Delete(ctx, "/r", zk.AnyVersion))
		now := zk.Token(rig.Create(t, ctx, b, "/r", zk.Persistent).Stat.Czxid)
		if now <= old { // P13
			t.Errorf("token %d after %d, want a greater one", now, old)
		}
		_, err := b.Txn(ctx, zk.OpCheckCreated("/r", old), zk.OpSet("/r", []byte("stale"), zk.AnyVersion))
		rig.Wants(t, err, zk.ErrGuard)
		_, err = a.Txn(ctx, zk.OpCheckCreated("/r", now), zk.OpSet("/r", []byte("fresh"), zk.AnyVersion))
		must(t, err)
		_, err = a.Txn(ctx, zk.OpCheckAbsent("/r"), zk.OpSet("/r", nil, zk.AnyVersion))
		rig.Wants(t, err, zk.ErrGuard)
		if data, _, err := b.GetString(ctx, "/r", zk.Linearizable); err != nil || data != "fresh" {
			t.Errorf("got %q, %v, want \"fresh\"", data, err)
		}
	})
}

// An Op can be inspected. Its text includes every field and never changes,
// because checksums are computed from it.
func TestOpTextIsCompleteAndStable(t *testing.T) {
	acl := []zk.ACL{{Perm: zk.PermRead | zk.PermWrite, Scheme: "digest", ID: "a:b c"}}
	for _, o := range []struct {
		op   zk.Op
		name string
		mode zk.CreateMode
		data string // "null" where it is nil
		text string
	}{
		{zk.Op{}, "op", 0, "null", `op ""`},
		{zk.OpCreate("/a", nil, zk.Persistent), "create", 0, "null", `create "/a" null persistent`},
		{zk.OpCreate("/a b", []byte{}, zk.Ephemeral|zk.Sequential), "create", zk.Ephemeral | zk.Sequential, "", `create "/a b" "" ephemeral|sequential`},
		{zk.OpCreate("/é", []byte("x\"\xff\n"), zk.Parents).WithTTL(time.Second).WithACL(acl...), "create", zk.Parents, "x\"\xff\n", `create "/\u00e9" "x\"\xff\n" parents ttl 1000 acl 3:"digest:a:b c"`},
		{zk.OpSet("/a", []byte("null"), 3), "set", 0, "null", `set "/a" "null" version 3`},
		{zk.OpSet("/a", nil, zk.AnyVersion), "set", 0, "null", `set "/a" null version -1`},
		{zk.OpDelete("/a", 0), "delete", 0, "null", `delete "/a" version 0`},
		{zk.OpCheck("/a", 1), "check", 0, "null", `check "/a" version 1`},
		{zk.OpCheckCreated("/a", 7), "check created", 0, "null", `check created "/a" 7`},
		{zk.OpCheckAbsent("/a"), "check absent", 0, "null", `check absent "/a"`},
		{zk.OpCheckChildren("/a", zk.LessEq, 5), "check children", 0, "null", `check children "/a" <= 5`},
		{zk.OpSetACL("/a", nil, 2), "set acl", 0, "null", `set acl "/a" version 2 acl`},
	} {
		data := "null"
		if b := o.op.Data(); b != nil {
			data = string(b)
			clear(b) // a copy
		}
		text, err := o.op.AppendText([]byte("> "))
		if o.op.Name() != o.name || o.op.Mode() != o.mode || data != o.data || string(text) != "> "+o.text || err != nil {
			t.Errorf("got %s, %s, %s, %v, %v, want %v, %v, %v, > %v", o.op.Name(), o.op.Mode(), data, string(text), err, o.name, o.mode, o.data, o.text)
		}
	}
}

var errGone = errors.New("the grant is gone")

// The writes of a guarded session behave like those of its session as long as
// the preconditions hold. Otherwise each is refused with the given error, and
// changes nothing. Reads and watches still work.
func TestGuardedSessionWritesOnlyWhileItsChecksHold(t *testing.T) {
	var records bytes.Buffer
	ctx, m, whole := rig.Single(t, zk.Config{MaxTxnOps: 8, Audit: slog.New(slog.NewTextHandler(&records, nil))})
	s := whole.Sub("/app")
	rig.Create(t, ctx, whole, "/app", zk.Persistent)
	grant := rig.Create(t, ctx, s, "/grant", zk.Persistent)
	asked := 0
	fenced := s.Guarded(func(refused bool) error {
		if refused {
			asked++
			return errGone
		}
		return nil
	}, zk.OpCheckCreated("/grant", zk.Token(grant.Stat.Czxid)), zk.OpCheckAbsent("/over"))
	writes := []struct {
		name string
		do   func(s *zk.Session) (string, error)
	}{
		{"create", func(s *zk.Session) (string, error) {
			z, err := s.Create(ctx, "/a", []byte("x"), zk.Ephemeral)
			return fmt.Sprint(z.Path, z.Data, z.Stat.EphemeralOwner == s.ID()), err
		}},
		{"number", func(s *zk.Session) (string, error) {
			z, err := s.Create(ctx, "/deep/n-", nil, zk.Sequential|zk.Parents)
			return z.Path, err
		}},
		{"set", func(s *zk.Session) (string, error) {
			st, err := s.Set(ctx, "/a", []byte("yy"), 0)
			return fmt.Sprint(st.Version, st.DataLength), err
		}},
		{"set acl", func(s *zk.Session) (string, error) {
			st, err := s.SetACL(ctx, "/a", zk.OpenACL(), 0)
			return fmt.Sprint(st.Aversion), err
		}},
		{"do", func(s *zk.Session) (string, error) {
			r, err := s.Do(ctx, zk.OpCreate("/b", nil, zk.Persistent))
			return r.Path, err
		}},
		{"txn", func(s *zk.Session) (string, error) {
			steps := []zk.Op{zk.OpCheck("/a", 1)}
			for i := range 7 { // as many as there may be
				steps = append(steps, zk.OpCreate(fmt.Sprint("/b/", i), nil, zk.Persistent))
			}
			results, err := s.Txn(ctx, steps...)
			text := ""
			for _, r := range results {
				text += r.Path
			}
			return text, err
		}},
		{"no steps", func(s *zk.Session) (string, error) { results, err := s.Txn(ctx); return fmt.Sprint(len(results)), err }},
		{"late txn", func(s *zk.Session) (string, error) {
			results, err := s.TxnLate(ctx, func([]zk.Result, error) {}, zk.OpCreate("/c", nil, zk.Persistent))
			return fmt.Sprint(len(results)), err
		}},
		{"below", func(s *zk.Session) (string, error) {
			z, err := s.Sub("/c").Create(ctx, "/d", nil, zk.Persistent)
			return z.Path, err
		}},
		{"delete", func(s *zk.Session) (string, error) { return "", s.Delete(ctx, "/a", 1) }},
		{"delete tree", func(s *zk.Session) (string, error) { return "", s.DeleteTree(ctx, "/b") }},
	}
	wanted := []string{"/axtrue", "/deep/n-0000000000", "1 2", "1", "/b", "/a/b/0/b/1/b/2/b/3/b/4/b/5/b/6", "0", "1", "/d", "", ""}
	for i, w := range writes {
		records.Reset()
		if got, err := w.do(fenced); got != wanted[i] || err != nil {
			t.Errorf("%s: %q, %v, want %q", w.name, got, err, wanted[i])
		}
		if lines := records.String(); strings.Contains(lines, "check") || strings.Contains(lines, "failure") || (lines == "") != (w.name == "no steps") {
			t.Errorf("%s is recorded as %s; want no check and no failure, and a record unless it has no steps", w.name, lines)
		}
	}
	_, ok, err := s.Exists(ctx, "/b")
	must(t, err)
	if ok {
		t.Error("the tree was not deleted")
	}

	// The caller's own mistakes give the same errors as without guards.
	for name, do := range map[string]func(s *zk.Session) error{
		"set":      func(s *zk.Session) error { _, err := s.Set(ctx, "/c", nil, 7); return err },
		"many":     func(s *zk.Session) error { _, err := s.Txn(ctx, make([]zk.Op, 9)...); return err },
		"no step":  func(s *zk.Session) error { _, err := s.Do(ctx, zk.Op{}); return err },
		"bad path": func(s *zk.Session) error { return s.Delete(ctx, "c", 0) },
		"txn": func(s *zk.Session) error {
			_, err := s.Txn(ctx, zk.OpSet("/c", nil, 0), zk.OpCheckAbsent("/c"), zk.OpDelete("/c", 0))
			return err
		},
		"missing tree": func(s *zk.Session) error { return s.DeleteTree(ctx, "/none") },
	} {
		with, without := do(fenced), do(s)
		if with == nil || zk.CodeOf(with) != zk.CodeOf(without) || with.Error() != without.Error() {
			t.Errorf("%s: %v, without guards %v; want the same", name, with, without)
		}
		a, isTxn := errors.AsType[*zk.TxnError](with)
		if b, _ := errors.AsType[*zk.TxnError](without); isTxn && (a.Index != b.Index || len(a.Steps) != len(b.Steps)) {
			t.Errorf("%s: %+v, without guards %+v; want the same", name, a, b)
		}
	}
	if asked != 0 {
		t.Errorf("it was said to be refused %d times, want 0", asked)
	}

	changes := fenced.WatchValue(ctx, "/c")
	_, err = whole.Txn(ctx, zk.OpDelete("/app/grant", zk.AnyVersion), zk.OpCreate("/app/grant", nil, zk.Persistent))
	must(t, err)
	tree := func() (all []zk.Znode) {
		must(t, m.View(ctx, func(v *zk.View) error {
			for z, err := range v.Walk("/app") {
				if err != nil {
					return err
				}
				all = append(all, z)
			}
			return nil
		}))
		return all
	}
	before := tree()
	for _, w := range writes {
		asked = 0
		_, err := w.do(fenced)
		rig.Wants(t, err, zk.ErrRolledBack)
		if !errors.Is(err, errGone) || asked != 1 {
			t.Errorf("%s: %v, asked %d times; want errGone, asked once", w.name, err, asked)
		}
		for _, conflict := range []error{zk.ErrGuard, zk.ErrBadVersion, zk.ErrNodeExists, zk.ErrNoNode} {
			if errors.Is(err, conflict) {
				t.Errorf("%s passes for a conflict: %v", w.name, err)
			}
		}
	}
	if !slices.Equal(tree(), before) {
		t.Error("something was written")
	}
	for z, err := range changes {
		if err != nil || z.Path != "/c" {
			t.Errorf("got %v, %v, want /c", z, err)
		}
		break
	}
	_, err = fenced.Unguarded().Set(ctx, "/c", nil, zk.AnyVersion)
	must(t, err)
	must(t, fenced.Close())
	_, err = s.Set(ctx, "/c", nil, zk.AnyVersion) // the session is not closed
	must(t, err)
}

// Nested guards must all hold. A guard that is not a check refuses every write.
func TestNestedGuardsMustAllHold(t *testing.T) {
	ctx, _, s := rig.Single(t, zk.Config{})
	rig.Create(t, ctx, s, "/a", zk.Persistent)
	rig.Create(t, ctx, s, "/b", zk.Persistent)
	var lost error
	both := s.Guarded(func(bool) error { return lost }, zk.OpCheck("/a", 0)).Sub("/b").Guarded(nil, zk.OpCheckChildren("/", zk.Less, 2))
	write := func() error { _, err := both.Create(ctx, "/n-", nil, zk.Sequential); return err }
	must(t, write())
	must(t, write())
	rig.Wants(t, write(), zk.ErrRolledBack)
	must(t, s.DeleteTree(ctx, "/b"))
	rig.Create(t, ctx, s, "/b", zk.Persistent)
	must(t, write())
	lost = errGone // as only its owner knows
	if err := write(); !errors.Is(err, errGone) {
		t.Error(err)
	}
	lost = nil
	must(t, write())
	must(t, s.DeleteTree(ctx, "/b"))
	rig.Create(t, ctx, s, "/b", zk.Persistent)
	_, err := s.Set(ctx, "/a", nil, 0)
	must(t, err)
	rig.Wants(t, write(), zk.ErrRolledBack)
	for _, bad := range []zk.Op{{}, zk.OpSet("/a", nil, 0), zk.OpCheckAbsent("b"), zk.OpCheckAbsent("/b/")} {
		_, err := s.Guarded(nil, zk.OpCheckAbsent("/c"), bad, zk.OpCheckAbsent("/d")).Create(ctx, "/e", nil, zk.Persistent)
		rig.Wants(t, err, zk.ErrBadArguments)
	}
	must(t, s.Close())
	_, err = both.Session(ctx)
	rig.Wants(t, err, zk.ErrClosed)
	lost = errGone
	if _, err = both.Session(ctx); !errors.Is(err, errGone) {
		t.Error(err)
	}
}

// Another session creates and deletes znodes in a tree while that is deleted
// under guards.
func TestGuardedDeleteTreeCopesWithConcurrentChanges(t *testing.T) {
	ctx, _, s := rig.Single(t, zk.Config{MaxTxnOps: 300})
	fenced := s.Guarded(nil, zk.OpCheckAbsent("/over"))
	for range 20 {
		rig.Create(t, ctx, s, "/d", zk.Persistent)
		stop, done := make(chan struct{}), make(chan error, 1)
		go func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					done <- nil
					return
				default:
				}
				_, err := s.Create(ctx, fmt.Sprint("/d/", i%100), nil, zk.Persistent)
				if err != nil && !errors.Is(err, zk.ErrNodeExists) && !errors.Is(err, zk.ErrNoNode) {
					done <- err
					return
				}
			}
		}()
		err := fenced.DeleteTree(ctx, "/d")
		for errors.Is(err, zk.ErrNotEmpty) {
			err = fenced.DeleteTree(ctx, "/d")
		}
		close(stop)
		must(t, errors.Join(err, <-done))
	}
	for i := range 301 {
		_, err := s.Create(ctx, fmt.Sprint("/large/", i), nil, zk.Parents)
		must(t, err)
	}
	rig.Wants(t, fenced.DeleteTree(ctx, "/large"), zk.ErrTooLarge)
	// A znode that it may not read can be deleted, but its children cannot be found.
	rig.CreateWithACL(t, ctx, s, "/secret", rig.World(zk.PermAll))
	rig.CreateWithACL(t, ctx, s, "/secret/a", rig.World(zk.PermCreate|zk.PermDelete))
	rig.Create(t, ctx, s, "/secret/a/b", zk.Persistent)
	rig.Wants(t, fenced.DeleteTree(ctx, "/secret"), zk.ErrNotEmpty)
	must(t, s.Delete(ctx, "/secret/a/b", zk.AnyVersion))
	must(t, fenced.DeleteTree(ctx, "/secret"))
}
