// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/zoocfg"
	"github.com/zk/zk/zktest"
)

// host runs zkctl serve on one of ZooKeeper's servers.
type host struct {
	t       *testing.T
	cluster *zktest.Cluster
	index   int
	say     func(line string) // gets what the operator sees

	peers     []zk.Peer // for the next start
	emptyDisk func() error
	dir       *directory
	unmounted *directory // the one before, or nil

	stop    func()      // ends the process; nil if there is none
	serving atomic.Bool // it has passed its gate
}

// directory is a --dir. The member's log is on the disk of the cluster.
type directory struct {
	path  string
	used  bool
	mount func() error
}

// newHost adds a member to the cluster, which has never run.
func newHost(t *testing.T, ctx context.Context, c *zktest.Cluster, say func(string)) *host {
	h := &host{t: t, cluster: c, say: say, dir: &directory{path: t.TempDir()}}
	var err error
	h.index, err = c.Start(ctx, func(cfg *zk.Config) {
		cfg.Peers = h.peers
		if h.peers == nil {
			cfg.SessionTimeout = -1 // so that this first start fails
		}
	})
	if err == nil {
		t.Fatal("the member has opened, want it to stay down with an empty disk")
	}
	h.emptyDisk, err = c.CopyDisk(h.index)
	must(t, err)
	return h
}

func (h *host) Write(line []byte) (int, error) {
	h.say(zktest.Name(h.index) + ": " + strings.TrimSpace(string(line)))
	return len(line), nil
}

// serve starts the member as zkctl serve does, with the files of z.
func (h *host) serve(ctx context.Context, z *zooKeeper, quorum zoocfg.Quorum) {
	log := slog.New(slog.NewTextHandler(h, &slog.HandlerOptions{ReplaceAttr: onlyMessage}))
	memo, err := recall(h.dir.path, !h.dir.used, z)
	if err == nil {
		h.dir.used = true
		h.cluster.SlowDisk(h.index, 0)
		err = h.cluster.Restart(ctx, h.index)
	}
	if err != nil {
		log.Error("does not start: " + err.Error())
		return
	}
	gate := &Gate{Member: h.cluster.Member(h.index), Dirs: []string{z.dir}, Memo: memo, Quorum: quorum, Log: log}
	ctx, cancel := context.WithCancel(ctx)
	var process sync.WaitGroup
	process.Go(func() {
		if gate.Member.Ready(ctx) == nil { // the bootstrap is over, and kills are to fall between the gate's steps
			h.cluster.SlowDisk(h.index, 10*time.Millisecond)
		}
	})
	process.Go(func() {
		var err error
		if memo.Served() {
			err = memo.Mark(gate.Dirs)
		} else {
			err = gate.Pass(ctx)
		}
		if err == nil {
			h.serving.Store(true)
			<-ctx.Done()
		} else if !errors.Is(err, context.Canceled) {
			log.Error("exits: " + err.Error())
		}
		h.serving.Store(false)
		h.cluster.Crash(h.index) // it reports why a member has stopped by itself, which is no fault here
	})
	h.stop = func() {
		cancel()
		process.Wait()
	}
}

func onlyMessage(_ []string, a slog.Attr) slog.Attr {
	if a.Key != slog.MessageKey {
		return slog.Attr{}
	}
	return a
}

func (h *host) kill() {
	if h.stop != nil {
		synctest.Wait() // raft never answers a bootstrap whose disk fails under it
		h.stop()
		h.stop = nil
	}
}

// changeDir puts another --dir in place, or an empty one for nil.
func (h *host) changeDir(to *directory) {
	if to == nil {
		to = &directory{path: h.t.TempDir(), mount: h.emptyDisk}
	}
	var err error
	h.dir.mount, err = h.cluster.CopyDisk(h.index)
	must(h.t, err)
	must(h.t, to.mount())
	h.dir, h.unmounted = to, h.dir
}

// hasPromised reports whether others may serve on this member's word.
func (h *host) hasPromised() bool {
	memo, err := ReadMemo(h.dir.path, false)
	must(h.t, err)
	_, ok := memo.lastLog()
	return ok
}
