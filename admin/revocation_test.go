// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
)

func TestWatchEndsWithItsLogin(t *testing.T) {
	alice, staff := zk.Auth{Scheme: "sasl", Cred: []byte("alice")}, zk.Auth{Scheme: "sasl", Cred: []byte("staff")}
	accept := func(ids ...zk.Auth) (Caller, error) { return Caller{Auth: ids}, nil }
	for name, row := range map[string]struct {
		later  func(since time.Duration) (Caller, error) // what Auth returns after its first call
		status int                                       // of a long poll
	}{
		"revoked": {status: 401, later: func(since time.Duration) (Caller, error) {
			if since > 0 {
				return Caller{}, zk.ErrAuthFailed
			}
			return accept(alice)
		}},
		"identity lost": {status: 403, later: func(since time.Duration) (Caller, error) {
			if since > 0 {
				return accept(staff)
			}
			return accept(alice)
		}},
		"panic": {status: 500, later: func(since time.Duration) (Caller, error) {
			if since > 0 {
				panic("no such user")
			}
			return accept(alice)
		}},
		"identity gained": {status: 200, later: func(time.Duration) (Caller, error) { return accept(staff, alice) }},
		"ticket":          {status: 200, later: func(time.Duration) (Caller, error) { return Caller{}, zk.ErrAuthFailed }},
		"brief outages": {status: 200, later: func(since time.Duration) (Caller, error) {
			if since%(2*keepAliveInterval) == keepAliveInterval {
				return Caller{}, errors.New("the database is down")
			}
			return accept(alice)
		}},
	} {
		for kind, query := range map[string]string{"stream": "?data", "poll": "?data&wait=1h"} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					ctx, m, s := single(t, zk.Config{})
					began, w := time.Now(), httptest.NewRecorder()
					var called, ended atomic.Bool
					h := &Handler{Member: m, Auth: func(*http.Request) (Caller, error) {
						if called.Swap(true) {
							return row.later(time.Since(began))
						}
						return accept(alice)
					}}
					go func() {
						h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", "/api/v1/watch/a"+query, nil))
						ended.Store(true)
					}()
					stays := row.status == 200
					time.Sleep(31 * time.Second)
					if ended.Load() == stays {
						t.Errorf("after 31 s, the request has ended: %v, want %v", stays, !stays)
					}
					time.Sleep(time.Minute)
					commit(t, ctx, s, opPut("/a", "new data"))
					synctest.Wait()
					if strings.Contains(w.Body.String(), "new data") != stays || kind == "poll" && w.Code != row.status {
						t.Errorf("got %d %q, want the new data: %v", w.Code, w.Body, stays)
					}
				})
			})
		}
	}
}

func TestBriefOutageAtTheStartIsNotTakenForATicket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, m, _ := single(t, zk.Config{})
		var calls atomic.Int32
		h := &Handler{Member: m, Auth: func(*http.Request) (Caller, error) {
			if n := calls.Add(1); n == 1 || n == 3 {
				return Caller{}, nil
			}
			return Caller{}, zk.ErrAuthFailed
		}}
		ask(h, "GET", "/api/v1/watch/a?wait=50s", "").wants(t, 401, "AuthFailed")
	})
}
