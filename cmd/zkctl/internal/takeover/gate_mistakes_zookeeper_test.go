// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/zoocfg"
	"github.com/zk/zk/internal/zkproto"
)

// oldEnsemble plays an Apache ZooKeeper, as far as its files show it. Its clients
// count /invoice up, and one of them may hold a lock.
type oldEnsemble struct {
	t       *testing.T
	random  *rand.Rand
	quorum  zoocfg.Quorum
	servers []*oldServer
	timeout time.Duration // of the session that holds the lock; 0 without one

	epoch   int64
	led     bool      // the running servers are a quorum
	ledTill time.Time // when they last were one
	log     []txn     // what it has committed
	invoice int       // the last that it has acknowledged
}

type oldServer struct {
	*zooKeeper
	running bool
	has     int  // so many transactions
	rolls   bool // the next one begins a new log file
}

type txn struct {
	zxid int64
	op   zkproto.Opcode
	body []byte
}

func newOldEnsemble(t *testing.T, random *rand.Rand, n int, quorum zoocfg.Quorum, timeout time.Duration) *oldEnsemble {
	e := &oldEnsemble{t: t, random: random, quorum: quorum, timeout: timeout}
	for i := range n {
		z := newZooKeeper(t, 0)
		must(t, os.Remove(filepath.Join(z.dir, "log.1")))
		must(t, os.WriteFile(filepath.Join(z.dir, "myid"), fmt.Append(nil, i), 0o600))
		e.servers = append(e.servers, &oldServer{zooKeeper: z, running: true, rolls: true})
	}
	e.elect()
	create := func(path string, ephemeral bool) {
		b := zkproto.AppendACL(zkproto.AppendBuffer(zkproto.AppendString(nil, path), nil), zk.OpenACL())
		e.commit(zkproto.OpCreate, zkproto.AppendBool(b, ephemeral))
	}
	create("/invoice", false)
	if timeout > 0 {
		e.commit(zkproto.OpCreateSession, zkproto.AppendInt(nil, int32(timeout.Milliseconds())))
		create("/lock", true)
	}
	e.write()
	return e
}

func (e *oldEnsemble) isWeighted() bool { return len(e.quorum[0]) < len(e.servers) }

// setRunning starts or stops a server.
func (e *oldEnsemble) setRunning(i int, running bool) {
	if s := e.servers[i]; s.running != running {
		s.running, s.rolls = running, true
		e.elect()
	}
}

// elect begins an epoch if the running servers have become a quorum, and brings
// them up to date.
func (e *oldEnsemble) elect() {
	led := e.quorum.Among(func(id string) bool {
		i, _ := strconv.Atoi(id)
		return e.servers[i].running
	})
	if e.led {
		e.ledTill = time.Now()
	} else if led {
		e.epoch++
	}
	e.led = led
	if !led {
		return
	}
	for _, s := range e.servers {
		if !s.running {
			continue
		}
		s.inEpoch(e.epoch)
		// With weights, most servers could end up without a log, which needs the operator.
		if s.has < len(e.log) && !e.isWeighted() && e.random.IntN(4) > 0 {
			writeSnapshot(e.t, s.dir, e.log[len(e.log)-1].zxid, e.invoice, e.timeout)
			s.has, s.rolls = len(e.log), true
		}
		e.replicate(s)
	}
}

func (e *oldEnsemble) replicate(s *oldServer) {
	for ; s.has < len(e.log); s.has++ {
		x := e.log[s.has]
		if s.rolls {
			s.first, s.log, s.rolls = x.zxid, s.log[:logHeader], false
		}
		s.zxid = x.zxid - 1
		s.append(x.op, x.body)
	}
}

func (e *oldEnsemble) commit(op zkproto.Opcode, body []byte) {
	zxid := e.epoch << 32
	if len(e.log) > 0 {
		zxid = max(zxid, e.log[len(e.log)-1].zxid)
	}
	e.log = append(e.log, txn{zxid + 1, op, body})
	for _, s := range e.servers {
		if s.running {
			e.replicate(s)
		}
	}
}

// write acknowledges the next invoice, which is also the version of its znode. It
// does nothing without a quorum.
func (e *oldEnsemble) write() {
	if e.led {
		e.invoice++
		body := zkproto.AppendString(zkproto.AppendString(nil, "/invoice"), fmt.Sprint(e.invoice))
		e.commit(zkproto.OpSetData, zkproto.AppendInt(body, int32(e.invoice)))
	}
}

// grantsLock reports whether a client may rely on a lock of this ensemble.
func (e *oldEnsemble) grantsLock() bool { return e.led || time.Since(e.ledTill) < e.timeout }
