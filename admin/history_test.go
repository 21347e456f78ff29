// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// A cursor or ETag from before a rollback matches nothing after it, even if the
// same writes are repeated (DM-39).
func TestRollbackInvalidatesCursorsAndETags(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		write := func(ops ...zk.Op) *Handler {
			s, err := c.Member(0).Session(ctx)
			must(t, err)
			for _, op := range ops {
				commit(t, ctx, s, op)
			}
			return &Handler{Member: c.Member(0), Auth: Local(Write)}
		}
		write(opPut("/config", "old"))
		restore, err := c.CopyDisk(0)
		must(t, err)
		set := zk.OpSet("/config", []byte("new"), 0)
		lost := ask(write(set), "GET", "/api/v1/znodes/config", "").Header
		must(t, c.Crash(0))
		must(t, restore())
		<-time.After(time.Second)
		must(t, c.Restart(ctx, 0))
		h, cursor := write(set, opPut("/config/a", "")), lost.Get("Zk-Zxid")

		r := ask(h, "GET", "/api/v1/znodes/config", "", "Zk-Min-Zxid", cursor).wants(t, 409, "OtherHistory")
		ask(h, "GET", "/api/v1/znodes/config", "", "Zk-Min-Zxid", r.Header.Get("Zk-Zxid")).wants(t, 200, "")
		if ev := as[eventJSON](t, ask(h, "GET", "/api/v1/watch/config?wait=1s&after="+cursor, "")); ev.Type != "resync" {
			t.Errorf("%+v after a lost cursor, want a resync", ev)
		}
		ask(h, "PUT", "/api/v1/znodes/config", "newer", "If-Match", lost.Get("ETag")).wants(t, 412, "BadVersion")
	})
}
