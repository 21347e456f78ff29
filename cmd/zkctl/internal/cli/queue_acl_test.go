// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

// DM-100
func TestZnodesOfAClosedQueueOrScheduleAreClosed(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	app := []string{"--server", addr, "--auth", "digest:app:1"}
	r := zkctl(t, `create -p /app/report/cron-status {}
		setAcl -R /app auth::cdrwa
		queue enqueue /app/mail 1 --id a --keep 1h --dedup-key k
		queue enqueue /app/mail 2 --id b --keep 1h
		queue cancel /app/mail b
		queue pause /app/mail
		queue enqueue /app/dead 3
		queue redrive /app/dead --all --to /app/new/mail
		schedule run /app/report
		ls -R /app`, app...)
	for _, made := range []string{"/mail/outcomes/id-b", "/mail/claim-limit", "/new/mail/entries/", "/report/cron-control"} {
		if r.code != 0 || !strings.Contains(r.out, "/app"+made) {
			t.Fatalf("got %+v, want a listing with /app%s", r, made)
		}
	}
	for path := range strings.FieldsSeq(r.out) {
		if !strings.HasPrefix(path, "/app") {
			continue
		}
		if r := zkctl(t, "", "--server", addr, "get", path); r.code != exit.Auth {
			t.Errorf("get %s without an identity: got %+v, want the code %d", path, r, exit.Auth)
		}
	}
}
