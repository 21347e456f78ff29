// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Our participants of a double barrier watch other znodes than those of Curator
// and kazoo do. Whichever of them crash, the rest must get out, and only together.
func TestDoubleBarrierOutlastsCrashesBesideOtherLibraries(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) *interop{
		"kazoo": startKazooInterop,
		"Curator": func(t *testing.T) *interop {
			path, _ := curatorPath(t)
			return startInterop(t, java(t, "DataPeer", path, "java/Peer.java", "java/DataPeer.java")...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := start(t)
			const rounds = 40
			for round := range rounds {
				g.roundWithCrashes(round, round == rounds-1)
			}
		})
	}
}

// sharer is a participant of a double barrier, in this process or in the program.
type sharer struct {
	thread string // in the program; empty for one of ours
	znode  string

	session *zk.Session
	entered func() (*recipes.Membership, error)
	inside  *recipes.Membership
}

// roundWithCrashes runs a round whose participants arrive, leave and crash in an
// order that depends on the seed. If kill is set, the program is killed instead
// of the last step, and its session expires.
func (g *interop) roundWithCrashes(seed int, kill bool) {
	t, r, dir := g.t, rand.New(rand.NewPCG(uint64(seed), 0)), fmt.Sprint("/double-", seed)
	crowd := []*sharer{{}, {}, {}, {}, {thread: "a"}, {thread: "b"}, {thread: "c"}}
	shuffle := func() { r.Shuffle(len(crowd), func(i, j int) { crowd[i], crowd[j] = crowd[j], crowd[i] }) }
	g.createPersistent(dir)
	shuffle()
	known := []string{"ready"}
	for _, p := range crowd {
		if p.thread != "" {
			g.does("~"+p.thread, "enter", dir, len(crowd))
		} else {
			var err error
			p.session, err = g.m.NewSession(g.ctx, zk.SessionConfig{})
			done(t, err)
			defer p.session.Close()
			p.entered = g.enter(recipes.NewDoubleBarrier(p.session, dir, len(crowd)))
		}
		eventually(t, func() error {
			names, _, err := g.s.Children(g.ctx, dir)
			if names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(known, name) }); len(names) != 1 {
				return fmt.Errorf("the new znodes are %q, %v; want one", names, err)
			}
			known, p.znode = append(known, names[0]), dir+"/"+names[0]
			return nil
		})
	}
	for _, p := range crowd {
		if p.thread == "" {
			var err error
			p.inside, err = p.entered()
			done(t, err)
		}
	}
	g.succeed(3)

	shuffle()
	if kill {
		i := slices.IndexFunc(crowd, func(p *sharer) bool { return p.thread != "" })
		crowd[i], crowd[len(crowd)-1] = crowd[len(crowd)-1], crowd[i]
	}
	left, ours, theirs := make(chan error, len(crowd)), 0, 0
	for i, p := range crowd {
		g.does("nobody", "ping")
		g.pending(left)
		switch crashes := r.IntN(3) == 0; {
		case kill && i == len(crowd)-1:
			g.proc.Kill()
			theirs = 0
		case p.thread != "" && crashes: // the threads share a session, so delete what its end would
			done(t, g.s.Delete(g.ctx, p.znode, zk.AnyVersion))
		case p.thread != "":
			g.does("~"+p.thread, "release")
			theirs++
		case crashes:
			if r.IntN(2) == 0 { // it crashes while it waits for the others
				go p.inside.Leave(g.ctx)
				g.does("nobody", "ping")
			}
			done(t, p.session.Close())
		default:
			go func() { left <- p.inside.Leave(g.ctx) }()
			ours++
		}
	}
	for range ours {
		done(t, <-left)
	}
	g.succeed(theirs)
}

// succeed waits until n calls of the program have returned without an error.
func (g *interop) succeed(n int) {
	g.t.Helper()
	for _, answer := range g.consumed(n) {
		if strings.Contains(answer, "failed") || strings.HasSuffix(answer, "=False") {
			g.t.Fatalf("the program got %q, want no failure", answer)
		}
	}
}
