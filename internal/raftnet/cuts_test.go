// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

var errTooLarge = errors.New("request body too large")

// cappedPort dials connections that fail at a write of more than 10 kB.
type cappedPort struct{ Transport }

func (p cappedPort) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := p.Transport.Dial(ctx, addr)
	return cappedConn{c}, err
}

type cappedConn struct{ net.Conn }

func (c cappedConn) Write(p []byte) (int, error) {
	if len(p) > 10_000 {
		return 0, errTooLarge
	}
	return c.Conn.Write(p)
}

func TestTransfersThatKeepFailingAreLogged(t *testing.T) {
	for name, send := range map[string]func(a *Net, id raft.ServerID, size int){
		"entries": func(a *Net, id raft.ServerID, size int) {
			req := *requests()["append"].(*raft.AppendEntriesRequest)
			req.Entries[0].Data = make([]byte, size)
			a.Raft().AppendEntries(id, raft.ServerAddress(id), &req, new(raft.AppendEntriesResponse))
		},
		"snapshot": func(a *Net, id raft.ServerID, size int) {
			req := *requests()["snapshot"].(*raft.InstallSnapshotRequest)
			req.Size = int64(size)
			a.Raft().InstallSnapshot(id, "", &req, new(raft.InstallSnapshotResponse), bytes.NewReader(make([]byte, size)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log bytes.Buffer
				h := newHub()
				a, _ := member(t, h, "a", func(c *Config) {
					c.Transport = cappedPort{c.Transport}
					c.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
				})
				b, _ := member(t, h, "b", nil)
				consume(t, b, func(rpc raft.RPC) {
					if !lacks(rpc) {
						_, err := io.Copy(io.Discard, rpc.Reader)
						rpc.Respond(&raft.InstallSnapshotResponse{Success: err == nil}, err)
					}
				})
				const small, large = 100, 100_000
				for _, size := range []int{large, large, small, large, large} {
					send(a, "b", size)
					send(a, "absent", size)
				}
				if log.Len() > 0 {
					t.Fatalf("after two failures in a row: got %s, want nothing", &log)
				}
				send(a, "b", large)
				send(a, "b", large)
				if n := strings.Count(log.String(), errTooLarge.Error()); n != 1 {
					t.Errorf("got %q, want the cause once", &log)
				}
			})
		})
	}
}
