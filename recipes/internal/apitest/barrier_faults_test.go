// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// lastWordConn takes nothing more from the member once it has read last, unless that is nil.
type lastWordConn struct {
	net.Conn
	last *atomic.Pointer[[]byte]
	cut  *atomic.Bool
	read []byte
}

func (c *lastWordConn) Read(p []byte) (int, error) {
	if c.cut.Load() {
		_, err := io.Copy(io.Discard, c.Conn)
		return 0, errors.Join(err, io.ErrUnexpectedEOF)
	}
	n, err := c.Conn.Read(p[:1])
	if last := c.last.Load(); last != nil {
		c.read = append(c.read, p[:n]...)
		c.cut.Store(bytes.HasSuffix(c.read, *last))
	}
	return n, err
}

// The deletion of an ephemeral barrier is the last that a client ever hears. It must pass after a
// lift, and must not after a restore or a recovery (BAR-S5, RS-17).
func TestClientTellsALiftFromARestoreWithoutAnAnswer(t *testing.T) {
	const path = "/gate"
	run := func(t *testing.T, want error, fall func(t *testing.T, ctx context.Context, c *zktest.Cluster, b *recipes.Barrier, restore func())) {
		restoring(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()) {
			holdClients(c)
			backup()
			holder, err := c.Member(0).NewSession(ctx, zk.SessionConfig{Timeout: time.Minute})
			must(t, err)
			b := &recipes.Barrier{Session: holder, Path: path, Ephemeral: true}
			must(t, b.Set(ctx))
			_, err = c.Client(ctx, "first", 2) // the member listens from then on
			must(t, err)
			var last atomic.Pointer[[]byte]
			var cut atomic.Bool
			r, err := zk.OpenRemote(ctx, zk.RemoteConfig{
				Session: zk.SessionConfig{Timeout: 30 * time.Second}, ServersOnly: true, Logger: slog.New(slog.DiscardHandler),
				Servers: func(context.Context) ([]string, error) { return []string{zktest.Name(2)}, nil },
				Dial: func(ctx context.Context, addr string) (net.Conn, error) {
					if cut.Load() {
						return nil, io.ErrClosedPipe
					}
					nc, err := c.ClientNetwork().Host("worker").Dial(ctx, addr)
					return &lastWordConn{Conn: nc, last: &last, cut: &cut}, err
				},
			})
			must(t, err)
			defer r.Close()
			s, err := r.Session(ctx)
			must(t, err)
			waiting, cancel := context.WithTimeout(ctx, 2*time.Minute)
			defer cancel()
			passed := started(1, func(int) error { return recipes.NewBarrier(s, path).Wait(waiting) })
			still(t, "it is up", passed)
			synctest.Wait()
			last.Store(new([]byte(path))) // an event ends with its path
			fall(t, ctx, c, b, restore)
			if err := <-passed; !errors.Is(err, want) || !cut.Load() {
				t.Errorf("got %v, want %v; the client has got the event: %v", err, want, cut.Load())
			}
		})
	}
	t.Run("lift", func(t *testing.T) {
		run(t, nil, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, b *recipes.Barrier, _ func()) {
			must(t, b.Lift(ctx))
		})
	})
	for name, end := range endsOfAllSessions {
		t.Run(name, func(t *testing.T) {
			run(t, zk.ErrSessionExpired, func(t *testing.T, ctx context.Context, c *zktest.Cluster, _ *recipes.Barrier, restore func()) {
				end(t, ctx, c, restore)
			})
		})
	}
}
