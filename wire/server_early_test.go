// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

func TestRestartedMemberClaimsReadOnlyModeOnlyIfItCanRead(t *testing.T) {
	for name, want := range map[string]serveMode{"log": servingNothing, "snapshot": servingReadOnly} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
				time.Sleep(time.Second) // the members announce themselves
				if name == "snapshot" {
					must(t, e.Member(0).Compact(e.ctx))
				}
				must(t, errors.Join(e.Crash(1), e.Crash(2), e.Crash(0), e.Restart(e.ctx, 0)))
				s := &Server{Member: e.Member(0), ReadOnly: true, Logger: slog.New(slog.DiscardHandler)}
				defer s.Close()
				e.listen(2181, s.Serve)
				counts := func() bool { return strings.Contains(s.monitor.summary(e.ctx), "Node count: ") }
				time.Sleep(time.Minute)
				if got := s.state.now(); got != want {
					t.Errorf("the mode is %d, want %d", got, want)
				}
				if counts() || s.Command(e.ctx, "srvr", nil, false)["node_count"] != nil {
					t.Error("srvr counts the znodes before the member has caught up")
				}
				must(t, e.Restart(e.ctx, 1))
				must(t, s.Ready(e.ctx))
				if !counts() {
					t.Error("srvr does not count the znodes after the member has caught up")
				}
			})
		})
	}
}

func TestReconfigOnALaggingMemberSeesTheLastChange(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{SuperDigest: zk.DigestID("super:secret")}}
	bubble(t, 5, cfg, func(s *Server) { s.Reconfig = true }, func(t *testing.T, e *ensemble) {
		l := e.leader()
		lagging := (l + 1) % 5
		first, second := e.open(l), e.open(lagging)
		for _, c := range []*rawClient{first, second} {
			c.want(0, zkproto.OpAuth, authBodyOf("digest", "super:secret"))
		}
		e.SlowDisk(lagging, 200*time.Millisecond)
		p := first.want(0, zkproto.OpReconfig, reconfigBody("", zktest.Name((l+2)%5), "", -1))
		p.Buffer()
		second.want(0, zkproto.OpReconfig, reconfigBody("", "nobody", "", int64(p.Stat().Mzxid)))
	})
}
