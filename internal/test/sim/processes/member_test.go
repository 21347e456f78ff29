// SPDX-License-Identifier: Apache-2.0

package processes

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

func TestMain(m *testing.M) {
	testproc.RunRole()
	goleak.VerifyTestMain(m)
}

var (
	must          = testkit.Must
	memberCommand = testproc.Role("member", runMember)
)

type settings struct {
	zk.Peer
	Peers              []zk.Peer
	Dir, Port, Console string
	CanStall           bool
}

// disk has a member's usual files. Writes hang while stall is locked.
type disk struct {
	*raftstore.Segments
	raft.StableStore
	stall sync.RWMutex
}

func (d *disk) open(dir string) (err error) {
	if d.StableStore, err = raftstore.OpenBolt(dir, "raft.db", "log"); err == nil {
		d.Segments, err = raftstore.OpenSegments(filepath.Join(dir, "log"), d.StableStore)
	}
	return err
}

func (d *disk) StoreLogs(logs []*raft.Log) error {
	d.stall.RLock()
	defer d.stall.RUnlock()
	return d.Segments.StoreLogs(logs)
}

func (d *disk) Set(key, value []byte) error {
	d.stall.RLock()
	defer d.stall.RUnlock()
	return d.StableStore.Set(key, value)
}

// program is what runs in a member's process.
type program struct {
	*zk.Member
	disk disk
	held map[string]*recipes.Held
}

// runMember answers each line of its input with an error or "<nil>". At the end of
// the input it exits as in a crash.
func runMember(s settings) (err error) {
	ctx, p := context.Background(), &program{held: map[string]*recipes.Held{}}
	cfg := zk.Config{ID: s.ID, Addr: s.Addr, Peers: s.Peers, Dir: s.Dir}
	if s.CanStall {
		if err := p.disk.open(s.Dir); err != nil {
			return err
		}
		cfg.Storage = zk.Storage{Log: &p.disk, Stable: &p.disk}
	}
	if p.Member, err = zk.Open(ctx, cfg); err != nil {
		return err
	}
	port, err := net.Listen("tcp", s.Port)
	if err != nil {
		return err
	}
	go (&wire.Server{Member: p.Member}).Serve(port)
	console, err := net.Listen("tcp", s.Console)
	if err != nil {
		return err
	}
	go http.Serve(console, &admin.Handler{Member: p.Member, Auth: admin.Local(admin.Read)})
	orders := bufio.NewScanner(os.Stdin)
	for orders.Scan() {
		verb, arg, _ := strings.Cut(orders.Text(), " ")
		fmt.Println(p.obey(ctx, verb, arg))
	}
	return orders.Err()
}

func (p *program) obey(ctx context.Context, verb, arg string) (err error) {
	switch verb {
	case "open": // any answer shows that
	case "ready":
		err = p.Ready(ctx)
	case "transfer":
		err = p.TransferLeadership(ctx, arg)
	case "stall":
		p.disk.stall.Lock()
	case "resume":
		p.disk.stall.Unlock()
	case "write":
		var s *zk.Session
		if s, err = p.Session(ctx); err == nil {
			_, err = s.Set(ctx, "/", nil, zk.AnyVersion)
		}
	case "lock":
		p.held[arg], err = recipes.NewLock(p.Member, arg).Acquire(ctx)
	case "contend":
		go func() {
			if held, err := recipes.NewLock(p.Member, arg).Acquire(ctx); err == nil {
				held.Release(ctx)
			}
		}()
	case "enqueue":
		err = p.enqueue(ctx, arg)
	case "work":
		err = p.work(ctx)
	case "delay":
		jobs := recipes.NewQueue[string](p.Member, arg)
		if _, err = jobs.Enqueue(ctx, "soon", recipes.EnqueueOptions{Delay: 10 * time.Millisecond}); err == nil {
			_, err = jobs.Take(ctx)
		}
	case "release":
		err = p.held[arg].Release(ctx)
	case "holds", "lost":
		if valid := p.held[arg].Valid(); valid != (verb == "holds") {
			err = fmt.Errorf("the lock is valid: %v", valid)
		}
	default:
		err = fmt.Errorf("unknown order %q", verb)
	}
	return err
}

// member is a test's end of such a process.
type member struct {
	settings
	tb      testing.TB
	process *testproc.Process
	orders  io.WriteCloser
}

// startThree starts the voters a, b and c, and lets each write.
func startThree(tb testing.TB, canStall bool) (all []*member) {
	var peers []zk.Peer
	for _, id := range []string{"a", "b", "c"} {
		peers = append(peers, zk.Peer{ID: id, Addr: testproc.FreeAddr(tb)})
	}
	for _, p := range peers {
		m := &member{tb: tb, settings: settings{p, peers, tb.TempDir(), testproc.FreeAddr(tb), testproc.FreeAddr(tb), canStall}}
		m.start(memberCommand(m.settings))
		all = append(all, m)
	}
	doAll(all, "write")
	return all
}

func (m *member) start(cmd *exec.Cmd) {
	orders, err := cmd.StdinPipe()
	must(m.tb, err)
	m.orders, m.process = orders, testproc.Start(m.tb, cmd)
}

func (m *member) do(order string) {
	m.tb.Helper()
	doAll([]*member{m}, order)
}

// doAll gives members an order at once, and waits until all have carried it out.
func doAll(all []*member, order string) {
	for _, m := range all {
		fmt.Fprintln(m.orders, order)
	}
	for _, m := range all {
		m.tb.Helper()
		if answer := m.process.Line(m.tb); answer != "<nil>" {
			m.tb.Fatalf("%s on %s: %s, want no error", order, m.ID, answer)
		}
	}
}
