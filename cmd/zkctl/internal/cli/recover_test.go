// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/testsize"
)

// One surviving member of three can serve the data again on its own.
func TestRecoverServesFromOneMember(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p, addr := serve(t, "--dev-cluster", "3", "--dir", dir)
	if r := zkctl(t, "", "--server", addr, "create", "/kept", "data"); r.code != exit.OK {
		t.Fatalf("got %+v, want success", r)
	}
	if r := zkctl(t, "", "recover", filepath.Join(dir, "m2"), filepath.Join(dir, "new")); r.code == exit.OK {
		t.Fatalf("a directory in use is read: %v", r)
	}
	p.end(os.Interrupt)
	r := zkctl(t, "", "recover", filepath.Join(dir, "m2"), filepath.Join(dir, "new"))
	r.err = regexp.MustCompile(`zkctl: .* so far\n`).ReplaceAllString(r.err, "") // a busy machine may take that long
	if r.code != exit.OK || r.err != "" || !regexp.MustCompile(`^recovered \d+ znodes, last written \S+Z, zxid \S+, term \d+, index \d+\n$`).MatchString(r.out) {
		t.Fatalf("got %+v, want a line that describes the recovered data", r)
	}
	_, addr = serve(t, "--dir", filepath.Join(dir, "new"))
	if r := zkctl(t, "", "--server", addr, "get", "/kept"); r.out != "data\n" {
		t.Fatalf(`got %+v, want "data"`, r)
	}
	var found zk.Recovered
	r = zkctl(t, "", "recover", "-o", "json", "--id", "other", filepath.Join(dir, "m1"), filepath.Join(dir, "newer"))
	if err := json.Unmarshal([]byte(r.out), &found); err != nil || found.Member != "m1" || found.Index == 0 {
		t.Fatalf("got %+v, %v, want member m1 and its index", r, err)
	}
	if r := zkctl(t, "", "recover", filepath.Join(dir, "m1"), filepath.Join(dir, "newer")); r.code != exit.NodeExists {
		t.Fatalf("got %+v, want exit code %d", r, exit.NodeExists)
	}
}

// These are the steps of "Clocks that were ahead" in docs/rare-cases.md.
func TestWayBackFromATimeInTheFuture(t *testing.T) {
	testsize.SkipByDefault(t, "it runs several servers in real time")
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	run := func(args ...string) result {
		t.Helper()
		r := zkctl(t, "", args...)
		if r.code != exit.OK {
			t.Fatalf("%q: got %+v, want success", args, r)
		}
		return r
	}
	m, err := zk.Open(ctx, zk.Config{Dir: in("old")})
	must(t, err)
	defer m.Close()
	s, err := m.Session(ctx)
	must(t, err)
	_, err = s.Create(ctx, "/early", nil, zk.Persistent)
	must(t, err)
	var early bytes.Buffer
	_, err = m.Backup(ctx, &early)
	must(t, errors.Join(err, m.Shutdown(ctx)))

	m, err = zk.Open(ctx, zk.Config{Dir: in("old"), Now: func() time.Time { return time.Now().AddDate(1, 0, 0) }})
	must(t, err)
	defer m.Close()
	s, err = m.Session(ctx)
	must(t, err)
	old, err := s.Create(ctx, "/kept", nil, zk.Persistent)
	must(t, err)
	var tree bytes.Buffer
	_, err = m.Backup(ctx, &tree)
	must(t, errors.Join(err, os.WriteFile(in("tree"), tree.Bytes(), 0o600), m.Close()))

	_, addr := serve(t, "--dir", in("old"))
	run("--server", addr, "create", "/seed", "")
	run("--server", addr, "backup", in("seed"), "/seed")
	run("recover", "--id", "a", in("seed"), in("new"))
	p, addr := serve(t, "--dir", in("new"))
	run("--server", addr, "restore", in("tree"))
	p.end(os.Interrupt)

	m, err = zk.Open(ctx, zk.Config{Dir: in("new")})
	must(t, err)
	defer m.Close()
	s, err = m.Session(ctx)
	must(t, err)
	_, st, err := s.Get(ctx, "/kept")
	if err != nil || st.Czxid <= old.Stat.Czxid || time.Until(s.Now()) > time.Minute {
		t.Errorf("got %+v, %v at %v, want a zxid above %v, and today's date", st, err, s.Now(), old.Stat.Czxid)
	}
	must(t, m.Shutdown(ctx))

	// The zxid is still ahead, so going back to a copy takes the steps of "If the
	// zxid is ahead of the clock" on the same page.
	must(t, os.CopyFS(in("volume"), os.DirFS(in("new"))))
	lost := []zk.Zxid{workAfterLoss(t, in("new"), nil)}
	for skips := range 2 { // since the copy, by the attempt before
		from := in("volume")
		for i := range skips + 1 {
			to := in(fmt.Sprint("attempt-", skips, "-", i))
			if r := run("recover", from, to); !strings.Contains(r.err, "the zxid is ahead of the clock") {
				t.Errorf("got %+v, want a note on the zxid", r)
			}
			from = to
		}
		lost = append(lost, workAfterLoss(t, from, lost))
	}

	// A backup from before the wrong time goes into an ensemble that was made from a later copy.
	from := in("seed")
	for i, zxid := 0, zk.Zxid(0); zxid <= slices.Max(lost); i++ {
		to := in(fmt.Sprint("later-", i))
		run("recover", "--id", "a", from, to)
		found, err := zk.Inspect(ctx, to, nil)
		must(t, err)
		from, zxid = to, found.Zxid
	}
	m, err = zk.Open(ctx, zk.Config{Dir: from})
	must(t, err)
	defer m.Close()
	must(t, m.Restore(ctx, &early))
	s, err = m.Session(ctx)
	must(t, err)
	if _, _, err := s.Get(ctx, "/early"); err != nil || time.Until(s.Now()) > time.Minute {
		t.Errorf("got %v at %v, want the older backup's znode, and today's date", err, s.Now())
	}
	must(t, m.Shutdown(ctx))
	workAfterLoss(t, from, lost)
}

// workAfterLoss checks that the member in dir gives out tokens above the lost
// zxids, and refuses those as cursors. It returns the zxid of its last write.
func workAfterLoss(t *testing.T, dir string, lost []zk.Zxid) zk.Zxid {
	t.Helper()
	ctx := t.Context()
	m, err := zk.Open(ctx, zk.Config{Dir: dir})
	must(t, err)
	defer m.Close()
	s, err := m.Session(ctx)
	must(t, err)
	var written []zk.Zxid
	for range 10 {
		z, err := s.Create(ctx, "/token-", nil, zk.Sequential)
		must(t, err)
		written = append(written, z.Stat.Czxid)
	}
	for _, zxid := range lost {
		_, err := s.Feed(ctx, "/", zk.FeedOptions{After: zxid})
		if written[0] <= zxid || !errors.Is(err, zk.ErrOtherHistory) {
			t.Errorf("after the loss of %v: got token %v and %v, want a higher one and ErrOtherHistory",
				zxid, written[0], err)
		}
	}
	return written[len(written)-1]
}
