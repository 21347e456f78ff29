// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"net/http"
	"slices"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Each request creates znodes, and none of them may be open (DM-100).
func TestZnodesOfAClosedQueueOrScheduleAreClosed(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, _ *zk.Session) {
		auth := []zk.Auth{{Scheme: "digest", Cred: []byte("app:1")}}
		closed := []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("app:1")}}
		h.Auth = func(*http.Request) (Caller, error) { return Caller{Name: "app", Auth: auth, Access: Write}, nil }
		whole, err := h.Member.NewSession(ctx, zk.SessionConfig{Auth: auth})
		must(t, err)
		s := whole.WithACL(closed...).Sub("/app")
		_, err = s.Create(ctx, "/", nil, zk.Persistent)
		must(t, err)
		failing := recipes.NewQueue[string](s, "/failing")
		must(t, failing.PutAll(ctx, "a"))
		failJobs(ctx, failing)
		runOnce(ctx, s, "/report", nil)
		runOnce(ctx, s, "/digest", nil)

		for _, c := range []struct {
			method, target, body string
			status               int
		}{
			{"POST", "queues/app/new/mail?id=a&keep=1h&key=k&orderKey=o", "1", 201},
			{"POST", "queues/app/new/mail?id=b&keep=1h&delay=1h", "1", 201},
			{"DELETE", "jobs/app/new/mail?id=b", "", 204},
			{"POST", "queues/app/old/mail?layout=curator&key=k", "1", 201},
			{"PATCH", "queues/app/paused", `{"paused": true}`, 200},
			{"PATCH", "queues/app/limited", `{"limit": 1}`, 200},
			{"POST", "redrive/app/dead", `{"all": true}`, 200},
			{"POST", "redrive/app/failing", `{"all": true, "to": "/app/other"}`, 200},
			{"PATCH", "schedules/app/report", `{"paused": true}`, 204},
			{"POST", "run/app/digest", "", 202},
		} {
			before := h.Member.Applied()
			ask(h, c.method, "/api/v1/"+c.target, c.body).wants(t, c.status, "")
			var created []string
			for z, err := range s.Walk(ctx, "/") {
				must(t, err)
				if z.Stat.Czxid <= before {
					continue
				}
				created = append(created, z.Path)
				if acl, _, err := s.GetACL(ctx, z.Path); !slices.Equal(acl, closed) {
					t.Errorf("%s %s: %s has %v, %v, want %v", c.method, c.target, z.Path, acl, err, closed)
				}
			}
			if created == nil {
				t.Errorf("%s %s has created no znode, want at least one", c.method, c.target)
			}
		}
	})
}
