// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// failingDisk stops its member right after it has stored a chosen entry.
type failingDisk struct {
	*raft.InmemStore
	after atomic.Pointer[func(*raft.Log) bool]
}

func (d *failingDisk) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

func (d *failingDisk) StoreLogs(logs []*raft.Log) error {
	err := d.InmemStore.StoreLogs(logs)
	if after := d.after.Load(); after != nil && (*after)(logs[len(logs)-1]) {
		d.after.Store(nil)
		return errors.New("the power has failed")
	}
	return err
}

func withFailingDisk(p *plan) { p.disk = &failingDisk{InmemStore: raft.NewInmemStore()} }

// recoveryEntries are the last ones of each write of a lone survivor's recovery.
var recoveryEntries = map[string]raft.LogType{
	"the configuration": raft.LogConfiguration, "the leader's first entry": raft.LogNoop, "its epoch": raft.LogCommand,
}

// failRecovery stops a and b, and has c fail during its recovery.
func failRecovery(t *testing.T, ctx context.Context, a, b, c *member, after raft.LogType) {
	t.Helper()
	a.Close()
	b.Close()
	time.Sleep(3 * time.Second)
	c.plan.disk.(*failingDisk).after.Store(new(func(l *raft.Log) bool { return l.Type == after }))
	if _, err := c.Recovery.Recover(ctx, "", RecoveryRequest{Lost: []string{"a", "b"}}); err == nil {
		t.Fatal("the recovery has succeeded, want it to fail")
	}
}

func TestFailedRecoveryDoesNotTakeOver(t *testing.T) {
	for name, after := range recoveryEntries {
		t.Run("after "+name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
				failRecovery(t, ctx, a, b, c, after)
				a, b = a.crash(t, network, 0), b.crash(t, network, 0)
				if err := a.write(ctx, "/before"); err != nil {
					t.Fatal(err)
				}
				c = c.crash(t, network, 0)
				time.Sleep(6 * time.Second)
				if why := c.Roles.Leaderless(); !strings.Contains(why, interruptedRecovery) {
					t.Errorf("the survivor says %q, want that its recovery has not finished", why)
				}
				if _, err := c.Recovery.Recover(ctx, "", RecoveryRequest{}); !errors.Is(err, state.ErrHasQuorum) {
					t.Errorf("another attempt: got %v, want ErrHasQuorum", err)
				}
				if err := errors.Join(a.Leases.Withheld(), a.write(ctx, "/after")); err != nil {
					t.Errorf("the majority: got %v, want it to serve", err)
				}

				b.Close()
				time.Sleep(3 * time.Second)
				_, err := a.Recovery.Recover(ctx, "", RecoveryRequest{Lost: []string{"b"}})
				if !errors.Is(err, state.ErrBadArguments) || !strings.Contains(err.Error(), "may have later writes") {
					t.Errorf("a recovery beside the stale survivor: got %v, want a refusal", err)
				}
			}, withFailingDisk)
		})
	}
}

func TestFailedRecoveryCanBeRepeated(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		failRecovery(t, ctx, a, b, c, raft.LogConfiguration)
		c = c.crash(t, network, 0)
		time.Sleep(3 * time.Second)
		if _, err := c.Recovery.Recover(ctx, "", RecoveryRequest{Lost: []string{"a", "b"}}); err != nil {
			t.Fatal(err)
		}
		if err := c.crash(t, network, 0).write(ctx, "/after"); err != nil {
			t.Errorf("after a restart: got %v, want it to lead", err)
		}
	}, withFailingDisk)
}

// The survivor keeps running, and the other new voter returns after the call.
func TestFailedRecoveryGetsNoLeaderLater(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		a.Close()
		impersonate(t, network, b, func(byte) []byte { return response(nil, appendSurvivor(nil, survivor{mayVote: true})) })
		time.Sleep(3 * time.Second)
		call, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err := c.Recovery.Recover(call, "", RecoveryRequest{Lost: []string{"a"}}); err == nil {
			t.Fatal("the recovery has succeeded, want it to fail")
		}
		network.Isolate("b")
		b = b.crash(t, network, 0)
		if err := b.Recovery.makePromise(ctx, "c", firstTermOf(c.generation())); err != nil {
			t.Fatal(err)
		}
		network.Heal()
		time.Sleep(10 * time.Second)
		if leader := c.leader(); leader != "" {
			t.Fatalf("%s leads, want no leader", leader)
		}
		if _, err := c.Recovery.Recover(ctx, "", RecoveryRequest{Lost: []string{"a"}}); err != nil {
			t.Errorf("another attempt: got %v, want success", err)
		}
	})
}
