// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"testing"
	"time"

	"github.com/zk/zk/zktest"
)

// A caller holds its lock for the promised time, no matter how its session ends
// meanwhile (P11, SS-37).
func TestLockOutlastsEndOfSession(t *testing.T) {
	for _, end := range []string{"expiry", "restore", "kill", "restart", "shutdown"} {
		t.Run(end, func(t *testing.T) {
			three(t, func(t *testing.T, c *zktest.Cluster, _ int) {
				host := &Handler{Member: c.Member(0), Auth: Local(Write)}
				other := &Handler{Member: c.Member(1), Auth: Local(Operate)}
				promised := time.Now().Add(20 * time.Second)
				ask(host, "POST", "/api/v1/locks/l?ttl=20s", "").wants(t, 200, "")
				switch end {
				case "restore":
					saved := ask(other, "GET", "/api/v1/backup", "").wants(t, 200, "").body
					ask(other, "POST", "/api/v1/restore?ensemble="+other.Member.ClusterID(), saved).wants(t, 204, "")
				case "kill":
					list, err := c.Member(0).Sessions(t.Context())
					must(t, err)
					ask(other, "DELETE", "/api/v1/sessions/"+list[0].ID.String(), "").wants(t, 204, "")
				case "restart":
					must(t, c.Crash(0))
					must(t, c.Restart(t.Context(), 0))
					_, err := c.Member(0).Session(t.Context())
					must(t, err)
				case "shutdown":
					must(t, c.Member(0).Shutdown(t.Context()))
				}
				ask(other, "POST", "/api/v1/locks/l?wait=1m", "").wants(t, 200, "")
				if left := time.Until(promised); left > 0 {
					t.Errorf("the lock was handed over %v early", left)
				}
			})
		})
	}
}
