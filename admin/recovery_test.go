// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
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

// The status says when sessions can open again. A known session with a longer
// timeout overrules the wait that the operator has chosen.
func TestStatusSaysUntilWhenSessionsWait(t *testing.T) {
	for _, event := range []string{"recovery", "restore"} {
		t.Run(event, func(t *testing.T) {
			three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
				ctx, m, cutOff := t.Context(), c.Member(leader), (leader+1)%3
				h := &Handler{Member: m, Auth: Local(Operate)}
				until := func() time.Time {
					return as[statusJSON](t, ask(h, "GET", "/api/v1/status", "").wants(t, 200, "")).SessionsWaitUntil
				}
				_, err := c.Member(cutOff).NewSession(ctx, zk.SessionConfig{Timeout: 40 * time.Second})
				must(t, err)
				var backup bytes.Buffer
				_, err = m.Backup(ctx, &backup)
				must(t, err)
				if got := until(); !got.IsZero() {
					t.Errorf("sessions wait until %v, want no wait", got)
				}
				c.Isolate(cutOff)
				if event == "restore" {
					brief, cancel := context.WithTimeout(ctx, time.Second)
					defer cancel()
					must(t, m.Restore(brief, &backup))
				} else {
					c.Isolate(leader)
					time.Sleep(5 * time.Second)
					lost := []string{zktest.Name(cutOff), zktest.Name((leader + 2) % 3)}
					_, err := m.RecoverQuorum(ctx, zk.QuorumOptions{Lost: lost, MaxTimeout: time.Second})
					must(t, err)
				}
				want := until()
				_, err = m.NewSession(ctx, zk.SessionConfig{})
				must(t, err)
				if late := time.Since(want); late > 2*time.Second || late < -15*time.Second {
					t.Errorf("a session opened at %v, want about %v", time.Now(), want)
				}
				if got := until(); !got.IsZero() {
					t.Errorf("sessions still wait until %v, want no wait", got)
				}
			})
		})
	}
}
