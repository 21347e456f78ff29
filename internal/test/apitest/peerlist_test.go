// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
)

// listedRun is an ensemble whose members each have a list of their own. A list has
// a letter for each member: a is m0, and an upper-case one is an observer.
type listedRun struct {
	t     *testing.T
	ctx   context.Context
	c     *zktest.Cluster
	lists map[int]string // "" joins through m0
	lax   bool           // those that start now do not follow their lists
}

func indexOf(letter rune) int { return int(letter | 0x20 - 'a') }

func (r *listedRun) configure(i int, cfg *zk.Config) {
	cfg.Peers, cfg.FollowPeers = nil, r.lists[i] != "" && !r.lax
	for _, letter := range r.lists[i] {
		name := zktest.Name(indexOf(letter))
		cfg.Peers = append(cfg.Peers, zk.Peer{ID: name, Addr: name, Voter: letter >= 'a'})
	}
	if cfg.Peers == nil {
		cfg.Join = []string{"m0"}
	}
}

// start starts or restarts members in turn, with a list.
func (r *listedRun) start(members, list string) {
	for _, letter := range members {
		i := indexOf(letter)
		r.lists[i] = list
		if i == r.c.Len() {
			_, err := r.c.Start(r.ctx, func(*zk.Config) {})
			must(r.t, err)
			continue
		}
		must(r.t, r.c.Crash(i))
		must(r.t, r.c.Restart(r.ctx, i))
		time.Sleep(3 * time.Second)
	}
}

func (r *listedRun) stop(members string) {
	for _, letter := range members {
		must(r.t, r.c.Crash(indexOf(letter)))
	}
}

// settles checks the members after all changes are over, and that those that run
// have the data.
func (r *listedRun) settles(want string) {
	r.t.Helper()
	time.Sleep(25 * time.Second)
	for i := range r.c.Len() {
		if !r.c.Up(i) {
			continue
		}
		list, err := r.c.Member(i).Members(r.ctx)
		must(r.t, err)
		slices.SortFunc(list, func(a, b zk.MemberInfo) int { return strings.Compare(a.ID, b.ID) })
		got := ""
		for _, m := range list {
			got += string(map[bool]byte{true: 'a', false: 'A'}[m.Voter] + m.ID[1] - '0')
		}
		if got != want {
			r.t.Fatalf("m%d has the members %s, want %s", i, got, want)
		}
		_, _, err = rig.Session(r.t, r.ctx, r.c.Member(i)).Get(r.ctx, "/kept")
		must(r.t, err)
	}
}

// Edits to Peers and a rolling restart change the members (D58).
func TestMembersFollowEditedPeers(t *testing.T) {
	for name, play := range map[string]func(r *listedRun){
		"a dead member is replaced, and comes back": func(r *listedRun) {
			r.stop("c")
			r.start("dab", "abd")
			r.settles("abd")
			r.stop("d")
			r.start("abc", "abc")
			r.settles("abc")
		},
		"it grows and shrinks": func(r *listedRun) {
			r.start("deabc", "abcde")
			r.settles("abcde")
			r.start("cd", "cde")
			r.settles("abcde") // e has not agreed yet
			r.start("e", "cde")
			r.settles("ABcde")
			r.stop("ab")
			r.settles("cde")
			r.start("cd", "cd")
			r.settles("cdE")
		},
		"a voter becomes an observer, and a voter again": func(r *listedRun) {
			r.start("abc", "Abc")
			r.settles("Abc")
			r.start("abc", "abc")
			r.settles("abc")
		},
		"a member that has joined stays": func(r *listedRun) {
			r.start("d", "")
			r.settles("abcd")
			r.stop("d")
			r.start("abc", "abc")
			r.settles("abcd")
		},
		"without FollowPeers nothing changes": func(r *listedRun) {
			r.lax = true
			r.start("ab", "ab")
			r.settles("abc")
			r.lax = false
			r.start("ab", "ab")
			r.settles("abC")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testsize.LongUnless(t, strings.HasPrefix(name, "a voter"))
			r := &listedRun{t: t, lists: map[int]string{}, lax: strings.HasPrefix(name, "without")}
			cfg := zktest.Config{Configure: r.configure, Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}
			if strings.HasPrefix(name, "it grows") { // only a member's directory knows who was listed after the first
				cfg.OnDisk = t.TempDir()
			}
			zktest.Run(t, 0, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				r.t, r.ctx, r.c = t, ctx, c
				r.start("abc", "abc")
				rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/kept", zk.Persistent)
				play(r)
			})
		})
	}
}

// The others still have the Peers that they began with. A member that has lost its
// state, and lists the present members, gets its place back.
func TestWipedMemberReturnsAfterAReconfig(t *testing.T) {
	forgetful := func(i int, cfg *zk.Config) {
		if i == 3 {
			cfg.Storage = zk.Storage{}
		}
	}
	rig.Bubble(t, 3, zktest.Config{Configure: forgetful}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		i, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Peers = voters("m0", "m1", "m2", "m3") })
		must(t, err)
		must(t, c.Member(0).AddMember(ctx, voters("m3")[0]))
		must(t, c.Crash(i))
		must(t, c.Restart(ctx, i))
		must(t, c.Member(i).Ready(ctx))
	})
}

// A member that has run alone without an ID takes one, and keeps its ensemble, its
// znodes and its sessions (D18).
func TestNamelessMemberGrowsIntoPeers(t *testing.T) {
	for _, compacts := range []bool{false, true} {
		t.Run(fmt.Sprint("compacts=", compacts), func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
			defer cancel()
			dir, network := t.TempDir(), memnet.New(1)
			config := func(id, subdir string, peers []zk.Peer) zk.Config {
				return zk.Config{
					ID: id, Dir: filepath.Join(dir, subdir), Peers: peers, Transport: network.Host(subdir),
					Logger: slog.New(slog.DiscardHandler),
				}
			}
			open := func(cfg zk.Config) *zk.Member {
				m, err := zk.Open(ctx, cfg)
				must(t, err)
				t.Cleanup(func() { m.Close() })
				return m
			}
			alone := open(config("", "a", nil))
			s, err := alone.NewSession(ctx, zk.SessionConfig{External: true, Timeout: 2 * time.Minute})
			must(t, err)
			password := s.Listener().Password()
			rig.Create(t, ctx, s, "/mine", zk.Ephemeral)
			for i := 0; compacts && i < 130; i++ { // then only the snapshot has the configuration
				rig.Create(t, ctx, s, "/n", zk.Sequential)
			}
			if compacts {
				must(t, alone.Compact(ctx))
			}
			must(t, alone.Close())

			named, second := open(config("a", "a", voters("a", "b"))), open(config("b", "b", voters("a", "b")))
			must(t, second.Ready(ctx))
			s, err = second.Attach(ctx, s.ID(), password, zk.SessionConfig{External: true})
			must(t, err)
			if _, ok, err := s.Exists(ctx, "/mine"); !ok || err != nil || second.ClusterID() != alone.ClusterID() {
				t.Errorf("ensemble %s was %s; the ephemeral exists: %v, %v; want the same ensemble, with the ephemeral", second.ClusterID(), alone.ClusterID(), ok, err)
			}
			if list, err := second.Members(ctx); len(list) != 2 || list[0].ID != "a" {
				t.Errorf("the members are %v, %v; want two, with a first", list, err)
			}
			must(t, named.Close())
			_, err = zk.Open(ctx, config("other", "a", nil))
			rig.Wants(t, err, zk.ErrBadArguments)
		})
	}
}

// SetMember takes a vote, even the leader's, but none that the quorum needs.
func TestSetMemberDemotesVoters(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		m := c.Member(l)
		set := func(i int, voter bool) error {
			name := zktest.Name(i % 3)
			return m.SetMember(ctx, zk.Peer{ID: name, Addr: name, Voter: voter}, "")
		}
		rig.Wants(t, m.SetMember(ctx, zk.Peer{ID: "x", Addr: "x"}, "no port"), zk.ErrBadArguments)
		must(t, c.Crash((l+1)%3))
		rig.Wants(t, set(l+2, false), zk.ErrNoQuorumForConfig)
		must(t, set(l+1, false))
		must(t, set(l, false))
		rig.Wants(t, set(l+2, false), zk.ErrNoQuorumForConfig)
		if now := rig.Leader(t, ctx, c); now != (l+2)%3 {
			t.Errorf("m%d leads, want m%d", now, (l+2)%3)
		}
		must(t, set(l, true))
		must(t, m.TransferLeadership(ctx, m.ID()))
	})
}
