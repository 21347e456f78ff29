// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/wire"
	"github.com/zk/zk/zktest"
)

// wayIn is what all APIs can do to a znode's counters.
type wayIn interface {
	Create(ctx context.Context, path string, data []byte, mode zk.CreateMode) (zk.Znode, error)
	Set(ctx context.Context, path string, data []byte, version int32) (zk.Stat, error)
	SetACL(ctx context.Context, path string, acl []zk.ACL, version int32) (zk.Stat, error)
}

var waysIn = []string{"member", "client", "port", "REST"}

// eachWayIn calls fn for each of waysIn, and leaves no session open.
func eachWayIn(t *testing.T, m *zk.Member, fn func(name string, way wayIn)) {
	ctx := t.Context()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server := &wire.Server{Member: m, Logger: slog.New(slog.DiscardHandler)}
	go server.Serve(l)
	defer server.Close()
	must(t, server.Ready(ctx))
	cfg := wire.ClientConfig{Servers: []string{l.Addr().String()}}
	port, err := wire.Dial(ctx, cfg)
	must(t, err)
	defer port.Close()
	remote, err := wire.Open(ctx, cfg)
	must(t, err)
	defer remote.Close()
	client, err := remote.Session(ctx)
	must(t, err)
	own := rig.Session(t, ctx, m)
	defer own.Close()
	for i, way := range []wayIn{own, client, port, overREST{m}} {
		fn(waysIn[i], way)
	}
}

// overREST creates only sequential znodes, and sets an ACL only to what it is.
type overREST struct{ m *zk.Member }

func (r overREST) ask(method, target, body string) (string, error) {
	q, w := httptest.NewRequest(method, "http://localhost"+target, strings.NewReader(body)), httptest.NewRecorder()
	q.RemoteAddr = "127.0.0.1:1"
	(&admin.Handler{Member: r.m, Auth: admin.Local(admin.Write)}).ServeHTTP(w, q)
	switch text := w.Body.String(); {
	case w.Code < 300:
		return text, nil
	case strings.Contains(text, "BadArguments"):
		return "", fmt.Errorf("%w: %s", zk.ErrBadArguments, text)
	default:
		return "", errors.New(text)
	}
}

func (r overREST) znode(method, target, body string) (zk.Znode, error) {
	var z struct {
		Path string
		Stat struct {
			Mzxid                       string
			Version, Cversion, Aversion int32
		}
	}
	text, err := r.ask(method, "/api/v1/znodes"+target, body)
	if err == nil {
		err = json.Unmarshal([]byte(text), &z)
	}
	zxid, _ := strconv.ParseInt(z.Stat.Mzxid, 0, 64)
	stat := zk.Stat{Mzxid: zk.Zxid(zxid), Version: z.Stat.Version, Cversion: z.Stat.Cversion, Aversion: z.Stat.Aversion}
	return zk.Znode{Path: z.Path, Stat: stat}, err
}

func (r overREST) Create(_ context.Context, path string, _ []byte, _ zk.CreateMode) (zk.Znode, error) {
	return r.znode("POST", path+"?sequential", "")
}

func (r overREST) Set(_ context.Context, path string, _ []byte, version int32) (zk.Stat, error) {
	z, err := r.znode("PUT", fmt.Sprint(path, "?version=", version), "")
	return z.Stat, err
}

func (r overREST) SetACL(_ context.Context, path string, _ []zk.ACL, version int32) (zk.Stat, error) {
	acl, readErr := r.ask("GET", "/api/v1/znodes"+path+"?view=acl", "")
	z, err := r.znode("PUT", fmt.Sprint(path, "?view=acl&version=", version), acl)
	return z.Stat, errors.Join(readErr, err)
}

func fileOfState(t *testing.T, st *state.State) *bytes.Buffer {
	var file bytes.Buffer
	_, err := st.Freeze().Write(&file, func(read func()) { read() })
	must(t, err)
	return &file
}

func agedBackup(t *testing.T, zxid zk.Zxid, list ...state.Record) *bytes.Buffer {
	st, err := state.FromRecords(list, zxid, 1)
	must(t, err)
	return fileOfState(t, st)
}

func openRestored(t *testing.T, backup *bytes.Buffer) *zk.Member {
	m := rig.Open(t, zk.Config{})
	must(t, m.Restore(t.Context(), backup))
	return m
}

func openRecovered(t *testing.T, backup *bytes.Buffer) *zk.Member {
	file, cfg := filepath.Join(t.TempDir(), "backup"), zk.Config{ID: "a", Dir: t.TempDir()}
	must(t, os.WriteFile(file, backup.Bytes(), 0o600))
	_, err := zk.Recover(t.Context(), file, cfg)
	must(t, err)
	return rig.Open(t, cfg)
}

// The tree moves to a new ensemble before each step, by a restore or over a disk.
func TestZnodeCountersAroundTheirEnds(t *testing.T) {
	ctx := t.Context()
	versions := [][]int32{{1<<31 - 2, 1<<31 - 1, -1 << 31, -1<<31 + 1, -1<<31 + 2}, {-3, -2, 0, 1, 2}}
	ends := []int64{1 << 30, 1 << 31, 1 << 32, 1e10, 1 << 53, math.MaxInt64}
	var list []state.Record
	for _, name := range waysIn {
		for i, end := range ends {
			past := &state.Past{Czxid: 1, Mzxid: 1, Pzxid: 1, Version: versions[i%2][0], Aversion: versions[i%2][0]}
			list = append(list, state.Record{Path: fmt.Sprint("/", name, end), Creates: end - 2, Past: past})
		}
	}
	backup := agedBackup(t, 1, list...)
	for step, open := range []func(*testing.T, *bytes.Buffer) *zk.Member{openRestored, openRecovered, openRestored, openRecovered} {
		m := open(t, backup)
		eachWayIn(t, m, func(name string, way wayIn) {
			for i, end := range ends {
				dir, version, last := fmt.Sprint("/", name, end), versions[i%2][step:], int64(math.MaxInt64)
				if name == "port" {
					last = 1e10
				}
				children := min(int64(step+1), max(last-(end-2), 0))
				z, err := way.Create(ctx, dir+"/n-", nil, zk.Sequential)
				if children <= int64(step) {
					rig.Wants(t, err, zk.ErrBadArguments)
				} else if got, _ := zk.Sequence(z.Path); got != end-3+children {
					t.Errorf("%s, step %d: got %q, %v, want number %d", dir, step, z.Path, err, end-3+children)
				}
				_, err = way.SetACL(ctx, dir, zk.OpenACL(), version[0])
				must(t, err)
				st, err := way.Set(ctx, dir, nil, version[0])
				must(t, err)
				got := [...]int32{st.Version, st.Aversion, st.Cversion}
				if want := [...]int32{version[1], version[1], int32(2*(end-2) + children)}; got != want {
					t.Errorf("%s, step %d: the versions are %v, want %v", dir, step, got, want)
				}
			}
		})
		backup.Reset()
		_, err := m.Backup(ctx, backup)
		must(t, err)
	}
}

func TestZxidsAreExactAroundTheirEnds(t *testing.T) {
	const skip, rounds = 1 << 32, 32 // a restore skips zxids if the zxid is ahead of the clock
	for end, want := range map[zk.Zxid]error{1 << 53: nil, 1 << 62: zk.ErrBadArguments} {
		for _, through := range waysIn {
			ctx, m := t.Context(), openRestored(t, agedBackup(t, end-skip-rounds))
			eachWayIn(t, m, func(name string, way wayIn) {
				for i := 0; name == through && i < rounds; i++ {
					before := m.Applied()
					st, err := way.Set(ctx, "/", nil, int32(i))
					if st.Mzxid <= before || st.Mzxid > m.Applied() || i == 0 && before >= end {
						t.Fatalf("%s: got %v, %v, want the zxid after %v, and a start below %v", name, st.Mzxid, err, before, end)
					}
				}
			})
			metrics, err := overREST{m}.ask("GET", "/metrics", "")
			must(t, err)
			_, line, _ := strings.Cut(metrics, "\nzk_last_zxid ")
			if got, _ := strconv.ParseFloat(strings.Fields(line)[0], 64); got != float64(m.Applied()) {
				t.Errorf("the metric is %f, want %d, rounded", got, m.Applied())
			}
			var backup bytes.Buffer
			_, err = m.Backup(ctx, &backup)
			must(t, err)
			if err := m.Restore(ctx, &backup); !errors.Is(err, want) || m.Applied() <= end {
				t.Errorf("a restore: got %v at %v, want %v above %v", err, m.Applied(), want, end)
			}
		}
	}
}

func TestSessionIDsAroundTheirEnd(t *testing.T) {
	// In the first format, this time gives the last 2^16 ids.
	old, err := state.FromRecords(nil, 1, 1<<40-1)
	must(t, err)
	apply := func(q state.Request) state.Outcome {
		return old.Apply(state.AppendRequest(nil, &q), "a", state.Stamp{})
	}
	for range 1<<16 - 1 {
		out := apply(state.Request{Kind: state.ReqOpen, Timeout: 1000})
		apply(state.Request{Kind: state.ReqClose, Session: out.ID, AttachZxid: out.Zxid})
	}
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must(t, c.Member(0).Restore(ctx, fileOfState(t, old)))
		below, above := rig.RemoteSession(t, ctx, c, "below"), rig.RemoteSession(t, ctx, c, "above")
		for i, s := range []*zk.Session{below, above} {
			got := rig.Create(t, ctx, s, "/n-", zk.Ephemeral|zk.Sequential).Stat.EphemeralOwner
			if want := state.LocalID - 1 + zk.SessionID(i); got != want {
				t.Errorf("the owner is %v, want %v", got, want)
			}
		}
		must(t, c.Crash(0))
		must(t, c.Restart(ctx, 0))
		time.Sleep(time.Minute)
		if below.Err() != nil || above.Err() == nil {
			t.Errorf("got %v and %v, want only the first session to be resumed", below.Err(), above.Err())
		}
	})
}
