// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/adler32"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var must = testkit.Must

// zooKeeper writes the log of a ZooKeeper server.
type zooKeeper struct {
	t    *testing.T
	dir  string
	log  []byte
	zxid int64

	first int64 // the zxid in the name of the log file
}

// logHeader is the size of what precedes the entries of a log file.
const logHeader = 16

// newZooKeeper returns a server that has counted /invoice up to last.
func newZooKeeper(t *testing.T, last int) *zooKeeper {
	z := &zooKeeper{t: t, dir: t.TempDir(), first: 1, log: zkproto.AppendLong(zkproto.AppendInt([]byte("ZKLG"), 2), 0)}
	z.create("/invoice", false)
	for i := range last {
		z.set("/invoice", fmt.Sprint(i+1))
	}
	return z
}

func (z *zooKeeper) append(op zkproto.Opcode, body []byte) {
	z.zxid++
	e := zkproto.AppendInt(zkproto.AppendLong(nil, 1), 0) // session and xid
	e = append(zkproto.AppendInt(zkproto.AppendLong(zkproto.AppendLong(e, z.zxid), 1000+z.zxid), int32(op)), body...)
	z.log = append(zkproto.AppendBuffer(binary.BigEndian.AppendUint64(z.log, uint64(adler32.Checksum(e))), e), 'B')
	must(z.t, os.WriteFile(filepath.Join(z.dir, fmt.Sprintf("log.%x", z.first)), z.log, 0o600))
}

func (z *zooKeeper) create(path string, ephemeral bool) {
	b := zkproto.AppendACL(zkproto.AppendBuffer(zkproto.AppendString(nil, path), nil), zk.OpenACL())
	z.append(zkproto.OpCreate, zkproto.AppendBool(b, ephemeral))
}

func (z *zooKeeper) set(path, data string) {
	z.append(zkproto.OpSetData, zkproto.AppendString(zkproto.AppendString(nil, path), data))
}

// attempt is one start of a member.
type attempt struct {
	t      *testing.T
	member *zk.Member
	cancel context.CancelFunc
	ended  chan struct{}
	err    error

	mu     sync.Mutex // guards log and onLine
	log    bytes.Buffer
	onLine func(line string)
}

func (a *attempt) Write(line []byte) (int, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.onLine != nil {
		a.onLine(string(line))
	}
	return a.log.Write(line)
}

// start runs the gate of a member, which replaces z unless that is nil. onLine
// is called by the gate, with each line of its log.
func start(t *testing.T, ctx context.Context, m *zk.Member, z *zooKeeper, onLine func(string)) *attempt {
	return startGate(t, ctx, m, onLine, func(g *Gate) {
		if z != nil {
			g.Dirs = []string{z.dir}
		}
	})
}

func startGate(t *testing.T, ctx context.Context, m *zk.Member, onLine func(string), configure func(*Gate)) *attempt {
	a := &attempt{t: t, member: m, ended: make(chan struct{}), onLine: onLine}
	g := &Gate{Member: m, Log: slog.New(slog.NewTextHandler(a, nil)), Announce: func(ctx context.Context) error {
		return m.SetClientAddr(ctx, m.ID()+":2181")
	}}
	configure(g)
	ctx, a.cancel = context.WithTimeout(ctx, 5*time.Minute)
	go func() {
		defer close(a.ended)
		a.err = g.Pass(ctx)
	}()
	t.Cleanup(a.stop)
	return a
}

func (a *attempt) stop() {
	a.cancel()
	<-a.ended
}

// wantHeld checks that the member does not serve for a while, and says why.
func (a *attempt) wantHeld(why string) {
	a.t.Helper()
	select {
	case <-a.ended:
		a.t.Fatalf("%s has not waited: %v", a.member.ID(), a.err)
	case <-time.After(3 * reportInterval):
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !strings.Contains(a.log.String(), why) {
		a.t.Errorf("%s does not say %q:\n%s", a.member.ID(), why, &a.log)
	}
}

// wantInvoice waits until the member serves, and checks what it shows at once.
func (a *attempt) wantInvoice(want string) {
	a.t.Helper()
	<-a.ended
	must(a.t, a.err)
	must(a.t, a.member.View(a.t.Context(), func(v *zk.View) error {
		if z, _ := v.Get("/invoice"); z.Data != want {
			a.t.Errorf("%s serves the invoice %q, want %q", a.member.ID(), z.Data, want)
		}
		return nil
	}))
}

func run(t *testing.T, members int, fn func(t *testing.T, ctx context.Context, c *zktest.Cluster)) {
	t.Helper()
	zktest.Run(t, members, zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}, fn)
}
