// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
)

// auditLines passes on each record of a log.
type auditLines chan string

func (l auditLines) Write(p []byte) (int, error) {
	l <- string(p)
	return len(p), nil
}

type anyCommand struct{ ZooKeeper }

func (anyCommand) Command(context.Context, string, map[string][]string, bool) map[string]any {
	return nil
}

// OP-32
func TestAuditNamesTheCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		records := make(auditLines, 1000)
		ctx, m, _ := single(t, zk.Config{Audit: slog.New(slog.NewTextHandler(records, nil))})
		h := &Handler{Member: m, Auth: Local(Operate), ZooKeeper: anyCommand{}}
		audited := func(op, method, target, body string, headers ...string) reply {
			t.Helper()
			r, found := ask(h, method, target, body, headers...), false
			synctest.Wait()
			for len(records) > 0 {
				record := strings.ReplaceAll(<-records, `"`, "")
				found = found || strings.Contains(record, " op="+op)
				if !strings.Contains(record, " caller=local ") && !strings.Contains(record, "op=delete ephemeral") {
					t.Errorf("%s %s: got %s, want the caller", method, target, record)
				}
			}
			if !found {
				t.Errorf("%s %s has no record of %s: %.200q", method, target, op, r.body)
			}
			return r
		}
		audited("create", "POST", "/api/v1/znodes/a", "")
		audited("delete", "DELETE", "/znodes/v1/a", "")
		audited("create", "POST", "/api/v1/queues/mail", "1")
		grant := as[grantJSON](t, audited("attach", "POST", "/api/v1/locks/report", ""))
		audited("close", "DELETE", "/api/v1/locks/report", "", "Zk-Lock", grant.Lock)
		audited("kill", "DELETE", "/api/v1/sessions/"+rig.SessionAs(t, ctx, m).ID().String(), "")
		audited("add member", "POST", "/api/v1/members", "{}")
		audited("remove member", "DELETE", "/api/v1/members/b?force", "")
		audited("transfer", "POST", "/api/v1/leader", `{"id":"b"}`)
		audited("recover", "POST", "/api/v1/recover-quorum", `{"dryRun":true}`)
		audited("compact", "POST", "/api/v1/snapshots", "", "Idempotency-Key", "1")
		audited("command", "POST", "/commands/stat_reset", "")
		audited("backup", "GET", "/commands/snapshot", "")
		backup := audited("backup", "GET", "/api/v1/backup", "")
		audited("restore", "POST", "/api/v1/restore?ensemble="+m.ClusterID(), backup.body)
	})
}
