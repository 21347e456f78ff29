// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// On some seeds part of the work comes from processes that are not members. The
// same checks then hold for their sessions, while their members fail and their
// own network does too.

// process is what has sessions: a *zk.Member or a *zk.Remote.
type process interface {
	zk.SessionSource
	NewSession(context.Context, zk.SessionConfig) (*zk.Session, error)
}

// remotes are the processes of a run that are not members.
type remotes struct {
	list    []*zk.Remote
	origins sync.Map // the process of each session that source has given out
}

func remoteName(i int) string { return fmt.Sprint("r", i) }

func (r *run) openRemotes() {
	for i := range r.shape.remotes {
		remote, err := r.c.Client(context.Background(), remoteName(i))
		if err != nil {
			r.t.Fatal(err)
		}
		r.outside.list = append(r.outside.list, remote)
	}
}

// orRemote returns m, or half of the time a remote process if the run has some.
func (r *run) orRemote(m *zk.Member, random *rand.Rand) process {
	if list := r.outside.list; len(list) > 0 && random.IntN(2) == 0 {
		return list[random.IntN(len(list))]
	}
	return m
}

// origin returns the process whose shared session s is.
func (r *run) origin(s *zk.Session) zk.SessionSource {
	if m := s.Member(); m != nil {
		return m
	}
	p, _ := r.outside.origins.Load(s)
	return p.(process)
}

// disturbRemotes injects faults into the network of the remote processes until
// ctx ends. The nemesis heals it. Besides, the second process is far away,
// and the third has a low-bandwidth link.
func (r *run) disturbRemotes(ctx context.Context, random *rand.Rand) {
	net := r.c.ClientNetwork()
	net.Latency(0, millis(3))
	for len(r.outside.list) > 0 && sleep(ctx, millis(random.IntN(1500))) {
		for i := range r.c.Len() { // again and again, because Heal ends the delay and members are added
			net.Slow(remoteName(1), zktest.Name(i), 10*time.Millisecond)
			net.Narrow(remoteName(2), zktest.Name(i), 100_000)
		}
		a, b := remoteName(random.IntN(len(r.outside.list))), zktest.Name(random.IntN(r.c.Len()))
		switch random.IntN(8) {
		case 0, 1, 2:
			r.struck("break a client's connections", "%s", a)
			net.Crash(a)
		case 3:
			r.struck("lose replies", "%s -> %s", b, a)
			net.Cut(b, a)
		case 4:
			r.struck("slow a client", "%s %s", a, b)
			net.Slow(a, b, millis(random.IntN(1500)))
		case 5:
			r.struck("isolate a client", "%s", a)
			net.Isolate(a)
			sleep(ctx, millis(random.IntN(6000)))
			net.Heal()
		default:
			net.Heal()
		}
	}
}
