// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// lease is something that a caller has to renew over HTTP.
type lease struct {
	target  string
	headers []string
	id      zk.SessionID
}

func (l lease) renew(h *Handler, headers ...string) reply {
	return ask(h, "PUT", l.target, "", append(headers, l.headers...)...)
}

const leaseTTL = 15 * time.Second

// eachLease runs a test for every kind of lease, which a follower has granted.
func eachLease(t *testing.T, test func(t *testing.T, c *zktest.Cluster, leader, host int, h *Handler, l lease)) {
	for _, kind := range []string{"locks", "elections", "sessions", "gateway"} {
		t.Run(kind, func(t *testing.T) {
			three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
				host := (leader + 1) % 3
				h := &Handler{Member: c.Member(host), Auth: Local(Write)}
				post := func(target string) struct{ ID, Session, Lock string } {
					return as[struct{ ID, Session, Lock string }](t, ask(h, "POST", target, ""))
				}
				var l lease
				switch kind {
				case "gateway":
					l.target = "/sessions/v1/" + post("/sessions/v1?op=create&expire=15").ID
				case "sessions":
					got := post("/api/v1/sessions?ttl=15s")
					l.target, l.headers = "/api/v1/sessions/"+got.ID, []string{"Zk-Session", got.Session}
				default:
					l.target = "/api/v1/" + kind + "/job"
					l.headers = []string{"Zk-Lock", post(l.target + "?ttl=15s").Lock}
				}
				list, err := h.Member.Sessions(t.Context())
				if err != nil || len(list) != 1 {
					t.Fatalf("got %+v, %v, want one session", list, err)
				}
				l.id = list[0].ID
				test(t, c, leader, host, h, l)
			})
		})
	}
}

// A confirmed renewal holds even if the member stops right after it, and even
// if its response is a replay (SS-37).
func TestRenewalSurvivesMember(t *testing.T) {
	eachLease(t, func(t *testing.T, c *zktest.Cluster, leader, host int, h *Handler, l lease) {
		for range 2 {
			time.Sleep(leaseTTL - 4*time.Second)
			l.renew(h, "Idempotency-Key", "same").wants(t, 200, "")
		}
		must(t, c.Crash(host))
		time.Sleep(leaseTTL - time.Millisecond)
		_, err := c.Member(leader).Ephemerals(t.Context(), l.id)
		must(t, err)
	})
}

func TestRenewalNeedsLeader(t *testing.T) {
	eachLease(t, func(t *testing.T, c *zktest.Cluster, _, host int, h *Handler, l lease) {
		c.Isolate(host)
		l.renew(h).wants(t, 504, "")
	})
}

func TestKilledSessionIsNotRenewed(t *testing.T) {
	eachLease(t, func(t *testing.T, c *zktest.Cluster, leader, _ int, h *Handler, l lease) {
		must(t, c.Member(leader).KillSession(t.Context(), l.id))
		if r := l.renew(h); r.StatusCode != 410 && r.StatusCode != 404 {
			t.Errorf("status %d, want 410 or 404: %s", r.StatusCode, r.body)
		}
	})
}

// A lagging member does not confirm a lock whose znode is gone or change its
// time to live. Nor does it report a lock as lost that was renewed elsewhere.
func TestRenewalOnLaggingMember(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
		const at = "/api/v1/locks/job"
		ahead := &Handler{Member: c.Member(leader), Auth: Local(Write)}
		behind := &Handler{Member: c.Member((leader + 1) % 3), Auth: Local(Write)}
		c.Network().Slow(zktest.Name(leader), behind.Member.ID(), 100*time.Millisecond)
		got := as[grantJSON](t, ask(ahead, "POST", at+"?ttl=1m", "").wants(t, 200, ""))
		for _, h := range []*Handler{behind, ahead, behind} {
			r := as[grantJSON](t, ask(h, "PUT", at, "", "Zk-Lock", got.Lock).wants(t, 200, ""))
			if r.TTLMs != got.TTLMs {
				t.Errorf("ttlMs went from %d to %d, want it unchanged", got.TTLMs, r.TTLMs)
			}
		}
		ask(ahead, "DELETE", "/api/v1/znodes/job?recursive", "").wants(t, 204, "")
		ask(behind, "PUT", at, "", "Zk-Lock", got.Lock).wants(t, 410, "Lost")
	})
}

// A grant lasts for its whole time to live after a wait, and is not replayed
// once it is lost.
func TestGrantIsConfirmed(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
		const at = "/api/v1/locks/job"
		host := (leader + 1) % 3
		other := &Handler{Member: c.Member(leader), Auth: Local(Write)}
		h := &Handler{Member: c.Member(host), Auth: Local(Write)}
		take := func() reply { return ask(h, "POST", at+"?ttl=15s&wait=1m", "", "Idempotency-Key", "k") }
		first := as[grantJSON](t, ask(other, "POST", at+"?ttl=1m", ""))
		granted := make(chan reply)
		go func() { granted <- take() }()
		time.Sleep(3 * time.Second)
		synctest.Wait()
		ask(other, "DELETE", at, "", "Zk-Lock", first.Lock).wants(t, 204, "")
		(<-granted).wants(t, 200, "")
		c.Isolate(host)
		began := time.Now()
		ask(other, "POST", at+"?wait=1m", "").wants(t, 200, "")
		if took := time.Since(began); took < leaseTTL {
			t.Errorf("the next holder had the lock after %v, want at least %v", took, leaseTTL)
		}
		c.Heal()
		must(t, c.Quiesce(t.Context()))
		take().wants(t, 410, "SessionExpired")
	})
}
