// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk/zktest"
)

// Only an operator who names the lost members recovers a quorum, and only a lost one.
func TestQuorumIsRecoveredOnConfirmation(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, _ int) {
		const route = "/api/v1/recover-quorum"
		h := &Handler{Member: c.Member(2), Auth: Local(Operate)}
		ask(h, "PUT", "/api/v1/znodes/kept?create", "data").wants(t, 201, "")
		ask(h, "POST", route, `{"lost":["m0","m1"]}`).wants(t, 409, "HasQuorum")
		kept := c.Member(2).Applied()
		c.Isolate(0)
		c.Isolate(1)
		time.Sleep(5 * time.Second)

		ask(&Handler{Member: c.Member(2), Auth: Local(Write)}, "POST", route, `{"dryRun":true}`).wants(t, 403, "ReadOnly")
		ask(h, "POST", route, `{"lost":["m0","m1"],"dry":true}`).wants(t, 400, "BadRequest")
		for _, body := range []string{
			`{}`, `{"lost":["m0"]}`, `{"lost":["m0","m1",""]}`, `{"dryRun":true,"lost":["m2"]}`,
			`{"lost":["m0","m1"],"maxTimeoutMs":-1}`, `{"lost":["m0","m1"],"maxTimeoutMs":86400001}`,
		} {
			ask(h, "POST", route, body).wants(t, 400, "BadArguments")
		}
		plan := as[recoveryJSON](t, ask(h, "POST", route, `{"dryRun":true}`).wants(t, 200, ""))
		if !slices.Equal(plan.Lost, []string{"m0", "m1"}) || plan.Source != "m2" || plan.Zxid != kept.String() || plan.WaitMs != 120_000 {
			t.Errorf("%+v, want zxid %v", plan, kept)
		}
		ask(h, "GET", "/readyz", "").wants(t, 503, "")

		done := as[recoveryJSON](t, ask(h, "POST", route, `{"lost":["m1","m0"],"maxTimeoutMs":86400000}`).wants(t, 200, ""))
		plan.WaitMs = 86_400_000
		if fmt.Sprint(done) != fmt.Sprint(plan) {
			t.Errorf("planned %+v, and done %+v, want the same", plan, done)
		}
		ask(h, "GET", "/api/v1/znodes/kept?consistency=linearizable", "").wants(t, 200, "")
		ask(h, "POST", route, `{"lost":["m0","m1"]}`).wants(t, 409, "HasQuorum")
	})
}
