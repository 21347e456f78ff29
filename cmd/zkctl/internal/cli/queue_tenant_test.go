// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

func TestQueueSubcommandsForATenant(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	queue := func(line string, more ...string) result {
		return zkctl(t, "", append(strings.Fields("queue "+line), more...)...)
	}
	queue("enqueue /q 0 --tenant a --id one").want(t, 0, "added\n")
	queue("enqueue /q 1 --tenant a --id one --replace").want(t, 0, "added\n")
	queue("enqueue /q 2 --tenant a --delay 1h").want(t, 0, "added\n")
	queue("enqueue /q 3 --tenant", "b\x1b").want(t, 0, "added\n")
	queue("enqueue /q 4").want(t, 0, "added\n")
	queue("job /q one").want(t, 0, "status = waiting\nattempts = 0\ntenant = a\ndata = 1\n")
	for flags, want := range map[string]string{
		"": `1a 2a 3"b\x1b" 4-`, "--long": `1a 2a 3"b\x1b" 4-`,
		"--tenant a": "1a 2a", "--tenant a --status scheduled": "2a", "--tenant c": "",
	} {
		var got []string
		for line := range strings.Lines(queue("list /q " + flags).out) {
			cells := strings.Fields(line)
			got = append(got, cells[4]+cells[len(cells)-1])
		}
		if strings.Join(got, " ") != want {
			t.Errorf("list %s: got the jobs and tenants %q, want %s", flags, got, want)
		}
	}

	// None of these may fall back on the whole queue.
	for _, line := range []string{
		"pause /q", "resume /q", "limit /q 1", "hold /q 1m", "cancel /q one", "cancel /q", "list /q",
		"purge /q --status waiting", "run-now /q --status delayed", "redrive /q --all --to /other", "delete-tenant /q", "dead-letters /q",
	} {
		queue(line, "--tenant", "").want(t, exit.Usage, "")
	}
	for _, line := range []string{
		"hold /q 1m", "hold /q 0s --tenant a", "hold /q soon --tenant a", "limit /q 1 --tenant a --each-tenant",
		"cancel /q one --tenant a", "purge /q --status done --tenant a", "enqueue /q 5 --replace", "delete-tenant /q",
		"run-now /q --id one --tenant b", "cancel /q --job x", "cancel /q --job x --tenant a", "tenants /q --limit 0",
		"tenants /q --largest 0", "tenants /q --largest 1001", "tenants /q --largest 1 --stopped",
	} {
		queue(line).want(t, exit.Usage, "")
	}

	for _, line := range []string{"limit /q 2 --each-tenant", "limit /q 5 --tenant a", "pause /q --tenant a", "hold /q 1h --tenant a"} {
		queue(line).want(t, 0, "")
	}
	var st struct {
		Jobs, Limit, TenantLimit int
		Paused                   bool
		HeldUntil                time.Time
	}
	must(t, json.Unmarshal([]byte(queue("stats /q --tenant a -o json").out), &st))
	if st.Jobs != 2 || st.Limit != 5 || !st.Paused || time.Until(st.HeldUntil).Round(time.Hour) != time.Hour {
		t.Errorf("got %+v, want 2 jobs, a limit of 5, a pause and a hold of an hour", st)
	}
	must(t, json.Unmarshal([]byte(queue("stats /q -o json").out), &st))
	if st.Jobs != 4 || st.Limit != 0 || st.Paused || st.TenantLimit != 2 {
		t.Errorf("got %+v, want 4 jobs, and only a limit for each tenant", st)
	}
	queue("resume /q --tenant a").want(t, 0, "")
	queue("cancel /q --tenant a").want(t, 0, "2\n")
	queue("stats /q --tenant a").want(t, 0, "jobs = 0\nclaimed = 0\nlimit = 5\n")
	queue("stats /q --tenant", "b\x1b").want(t, 0, "jobs = 1\nclaimed = 0\nlimit = 2\n")
}

func TestQueueListsAndChangesOneTenant(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	queue := func(line string) result { return zkctl(t, "", strings.Fields("queue "+line)...) }
	for _, line := range []string{"/q 1 --tenant a", "/q 2 --tenant b --delay 1h", "/q 3 --tenant b", "/q 4 --tenant c --delay 1h", "/dead 5 --tenant a", "/dead 6 --tenant b", "/dead 7 --tenant c"} {
		queue("enqueue "+line).want(t, 0, "added\n")
	}
	queue("pause /q --tenant a").want(t, 0, "")
	queue("limit /q 3 --tenant b").want(t, 0, "")
	queue("tenants /q --stopped").want(t, 0, "a  1  0  -  paused  -\n")
	queue("tenants /q --largest 1").want(t, 0, "b  2  0  3  -  -\n")
	queue("tenants /q --after b").want(t, 0, "c  1  0  -  -  -\n")
	if r := queue("tenants /q --limit 2"); strings.Count(r.out, "\n") != 2 || !strings.Contains(r.err, "--after b") {
		t.Errorf("got %+v, want two tenants and a hint", r)
	}
	if r := queue("stats /q"); !strings.Contains(r.out, "tenantsStopped = true") {
		t.Errorf("got %+v, want tenantsStopped", r)
	}
	queue("run-now /q --tenant b --status scheduled").want(t, 0, "1\n")
	queue("redrive /dead --tenant b --all --to /q").want(t, 0, "1\n")
	queue("cancel /q --job "+strings.Fields(queue("list /q --tenant b").out)[0]).want(t, 0, "")
	queue("purge /q --tenant b --status waiting").want(t, 0, "2\n")
	queue("delete-tenant /q /dead --tenant a").want(t, 0, "2\n")
	var left []tenantJSON
	must(t, json.Unmarshal([]byte(queue("tenants /q -o json").out), &left))
	if want := []tenantJSON{{Name: "b", Limit: 3}, {Name: "c", Jobs: 1}}; !slices.Equal(left, want) {
		t.Errorf("got %+v, want %+v", left, want)
	}
}
