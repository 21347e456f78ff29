// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// alertCases are situations, and all the alerts that fire in their 20th minute. A line has
// a series and its samples, one a minute, in promtool's notation. a, b and c are pods in
// production, and s is one in staging.
var alertCases = []struct{ name, series, want string }{
	{"a healthy ensemble beside staging", `
		a zk_is_leader 1x20; b zk_is_leader 0x20; s zk_is_leader 1x20; a zk_ready 1x20; a zk_has_leader 1x20
		a zk_members{role="voter"} 3x20; a zk_members{role="observer"} 1x20; a zk_wanted_voters 3x20`, ""},
	{"a standalone member", `a zk_is_leader 1x20; a zk_members{role="voter"} 1x20; a zk_wanted_voters 0x20`, ""},
	{"one voter left", `a zk_is_leader 1x20; a zk_members{role="voter"} 3x9 1x10; a zk_wanted_voters 3x20`, "ZkFewVoters"},
	{"one voter left, on a target with a role", `
		a zk_is_leader{role="web"} 1x20; a zk_members{role="web",exported_role="voter"} 1x20
		a zk_members{role="web",exported_role="observer"} 0x20; a zk_wanted_voters{role="web"} 3x20`, "ZkFewVoters"},
	{"three voters, on a target whose role is voter", `
		a zk_is_leader{role="voter"} 1x20; a zk_members{role="voter",exported_role="voter"} 3x20
		a zk_members{role="voter",exported_role="observer"} 0x20; a zk_wanted_voters{role="voter"} 3x20`, ""},
	{"all members have exited, but not in staging", `a zk_up 1x5 stale; b zk_up 1x5 stale; s zk_up 1x20`, "ZkNoMembers"},
	{"a deploy has replaced all members", `a zk_up 1x5 stale; b zk_up _x5 1x15`, ""},
	{"all members are restarting", `a zk_up 1x18 stale; b zk_up 1x18 stale`, ""},
	{"two ensembles that have not met", `a zk_is_leader 1x20; b zk_is_leader 1x20`, "ZkTwoEnsembles"},
	{"two ensembles that have met", `
		a zk_is_leader 1x20; b zk_is_leader 1x20; b zk_has_leader 1x20; b zk_ready 0x20`, "ZkTwoEnsembles ZkMemberNotReady"},
	{"a change of leader between two scrapes", `a zk_is_leader 1x20; b zk_is_leader 0x19 1`, ""},
	{"a deploy has moved the leader four times", `a zk_raft_leader_changes_total 0x5 2 4x13`, ""},
	{"a member is catching up, and reports no totals", `
		a zk_up 1x20; a zk_has_leader 1x20; a zk_ready 1x16 0x3; a zk_is_leader 0x20; a zk_size_limit_bytes 1e9x20
		a zk_size_bytes 1e6x16 stale; a zk_wanted_voters 3x20; a zk_members{role="voter"} 3x16 stale`, ""},
	{"a restart without a quorum, after which no totals are reported", `
		a zk_up 1x20; a zk_has_leader 1x5 0x14; a zk_ready 1x5 0x14; a zk_is_leader 1x5 0x14; a zk_wanted_voters 3x20
		a zk_members{role="voter"} 3x5 stale; a zk_size_bytes 1e6x5 stale; a zk_size_limit_bytes 1e9x20
		a zk_cron_next_run_timestamp_seconds{schedule="/r"} 60+60x5 stale`, "ZkNoLeader"},
	{"a leader that reports no totals yet", `a zk_is_leader 1x20; a zk_wanted_voters 3x20; a zk_size_limit_bytes 1e9x20`, ""},
	{"no quorum", `a zk_has_leader 0x20; a zk_ready 0x20`, "ZkNoLeader"},
	{"a container has restarted", `a zk_member_reachable{peer="b"} 1x17 0 1 1; a zk_member_voter{peer="b"} 1x20`, ""},
	{"a lost pod was replaced", `a zk_member_reachable{peer="b"} 0x20; a zk_member_voter{peer="b"} 1 0x19`, ""},
	{"a lost voter was not replaced", `a zk_member_reachable{peer="b"} 0x20; a zk_member_voter{peer="b"} 1x20`, "ZkMemberUnreachable"},
	{"the same under a leader of an earlier release", `a zk_member_reachable{peer="b"} 0x20`, "ZkMemberUnreachable"},
	{"a schedule runs only in staging", `
		a zk_cron_next_run_timestamp_seconds{schedule="/r"} 0x20
		s zk_cron_next_run_timestamp_seconds{schedule="/r"} 60+60x20`, "ZkScheduleOverdue"},
	{"one member has an old view of a schedule", `
		a zk_cron_next_run_timestamp_seconds{schedule="/r"} 0x20; a zk_is_leader 0x20; b zk_is_leader 1x20
		b zk_cron_next_run_timestamp_seconds{schedule="/r"} 60+60x20`, ""},
	{"a schedule fails, which each member reports", `
		a zk_is_leader 1x20; b zk_is_leader 0x20
		a zk_cron_consecutive_failures{schedule="/r"} 1x20; b zk_cron_consecutive_failures{schedule="/r"} 1x20`, "ZkScheduleFailing"},
	{"a backlog, and dead letters in staging", `
		a zk_is_leader 1x20; b zk_is_leader 0x20; b zk_queue_age_seconds{queue="/q"} 0+60x20
		a zk_queue_age_seconds{queue="/q"} 0+60x20; s zk_queue_dead_letters{queue="/q"} 1x20`, "ZkQueueBacklog ZkDeadLetters"},
	{"a tenant runs between two holds", `a zk_queue_age_seconds{queue="/q"} 0x18 900 900`, ""},
	{"jobs keep failing, and run in between", `a zk_queue_failing_jobs{queue="/q"} 2x9 0 2x9`, "ZkQueueFailing"},
	{"a short outage has failed some jobs", `a zk_queue_failing_jobs{queue="/q"} 0x12 9x4 0x2`, ""},
	{"a job ignores its timeout", `a zk_stuck_jobs{queue="/q"} 1x20`, "ZkJobStuck"},
	{"shards stay unserved, which each member reports", `
		a zk_unserved_shards{partitioner="/p"} 2x20; b zk_unserved_shards{partitioner="/p"} 2x20
		s zk_unserved_shards{partitioner="/p"} 0x20`, "ZkShardsUnserved"},
	{"a shard has taken a minute to load", `a zk_unserved_shards{partitioner="/p"} 0x18 1 1`, ""},
	{"a stopped member", `a zk_up 0x20; a zk_state_hash_mismatches_total 1x20`, "ZkMemberStopped ZkStateDiffers"},
	{"a slow disk", `
		a zk_is_leader 0x20; b zk_is_leader 1x20
		a zk_member_slow{peer="a",part="disk"} 1x20; b zk_member_slow{peer="a",part="disk"} 1x20
		b zk_member_lag_writes{peer="a"} 20000x20; b zk_raft_leader_changes_total 0+1x20
		a zk_log_fsync_duration_seconds_sum 0+60x20; a zk_log_fsync_duration_seconds_count 0+60x20
		a zk_write_duration_seconds_sum 0+60x20; a zk_write_duration_seconds_count 0+60x20`,
		"ZkMemberSlow ZkMemberLags ZkLeaderChangesOften ZkSlowDisk ZkSlowWrites"},
	{"a busy host", `
		a zk_warning{about="load"} 1x20
		a zk_log_fsync_duration_seconds_sum 0+60x20; a zk_log_fsync_duration_seconds_count 0+60x20`, "ZkBusyHost"},
	{"a slow watcher", `a zk_watch_events_dropped_total 0+1x20`, "ZkWatchersTooSlow"},
	{"one burst has overflowed a watch", `a zk_watch_events_dropped_total 0x15 1x5`, ""},
	{"no worker can decode a job", `
		a zk_is_leader 1x20; b zk_is_leader 0x20
		a zk_queue_undecodable_seconds{queue="/q"} 900x10 1800x9; b zk_queue_undecodable_seconds{queue="/q"} 900x10 1800x9`, "ZkJobUndecodable"},
	{"a deploy of 15 minutes has changed a payload", `a zk_queue_undecodable_seconds{queue="/q"} 0+60x15 900x4`, ""},
	{"a long job and a long wait", `a zk_job_oldest_run_seconds{queue="/q"} 9000+60x20; a zk_lock_oldest_wait_seconds{dir="/l"} 9000+60x20`, ""},
	{"a full tree", `
		a zk_size_bytes 3e9x20; a zk_data_bytes 3e9x20; a zk_size_limit_bytes 3e9x20; a zk_no_space_writes_total 0+1x20`,
		"ZkSpaceLow ZkNoSpace ZkMuchData"},
	{"all warnings", `
		a zk_warning{about="address"} 1x20; a zk_warning{about="certificate"} 1x20; a zk_warning{about="clock"} 1x20
		a zk_warning{about="expiry"} 1x20; a zk_warning{about="sequence"} 1x20; a zk_warning{about="load"} 1x20
		a zk_warning{about="proxy"} 1x20`,
		"ZkWrongAddress ZkCertificateExpires ZkTimeAhead ZkExpiryBacklog ZkBusyHost ZkMetricsHidden ZkSequenceRunsOut"},
}

type object = map[string]any

// promtoolCase is a test for promtool, in which expr has the wanted samples in the 20th
// minute of the series. The series are written like those of alertCases.
func promtoolCase(name, series, expr string, want []object) object {
	var input []object
	for _, s := range regexp.MustCompile(`(\w) (zk_\w+)(?:\{(.*?)\})? ([^;\n]+)`).FindAllStringSubmatch(series, -1) {
		pod, namespace := s[1], "production"
		if pod == "s" {
			namespace = "staging"
		}
		labeled := fmt.Sprintf(`%s{job="app",namespace=%q,instance=%q,pod=%[3]q,statefulset_kubernetes_io_pod_name=%[3]q,%s}`,
			s[2], namespace, pod, s[3])
		input = append(input, object{"series": labeled, "values": s[4]})
	}
	return object{"name": name, "interval": "1m", "input_series": input, "promql_expr_test": []object{
		{"expr": expr, "eval_time": "20m", "exp_samples": want},
	}}
}

func runPromtool(t *testing.T, tests []object, ruleFiles ...string) {
	t.Helper()
	needFiles(t, "promtool")
	text := must(json.Marshal(object{"rule_files": ruleFiles, "tests": tests}))(t)
	file := filepath.Join(t.TempDir(), "tests.json")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

func TestAlertsFire(t *testing.T) {
	rules := must(filepath.Abs("../../../docs/alerts.yml"))(t)
	var tests []object
	wanted := map[string]bool{}
	for _, c := range alertCases {
		var firing []object
		for alert := range strings.FieldsSeq(c.want) {
			firing, wanted[alert] = append(firing, object{"labels": fmt.Sprintf("{alertname=%q}", alert), "value": 1}), true
		}
		tests = append(tests, promtoolCase(c.name, c.series, `count by (alertname) (ALERTS{alertstate="firing"})`, firing))
	}
	runPromtool(t, tests, rules)

	text := must(os.ReadFile(rules))(t)
	for _, alert := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(string(text), -1) {
		if !wanted[alert[1]] {
			t.Errorf("%s fires in no case", alert[1])
		}
	}
}

func TestDashboardCountsMembers(t *testing.T) {
	queries := dashboardQueries(t)
	var tests []object
	for _, c := range []struct {
		name, metric, series string
		want                 int
	}{
		{"one member has exited", "zk_up", `a zk_up 1x5 stale; b zk_up 1x20; c zk_up 1x20`, 2},
		{"all members have exited", "zk_up", `a zk_up 1x5 stale; b zk_up 1x5 stale`, 0},
		{"a member reports no totals", "zk_znodes", `a zk_znodes 20000x5 stale; a zk_up 1x20; b zk_znodes 20000x20`, 20000},
		{"a target without a role", "zk_members", `a zk_members{role="voter"} 3x20; a zk_members{role="observer"} 5x20`, 3},
		{"a target with a role", "zk_members", `
			a zk_members{role="web",exported_role="voter"} 3x20; a zk_members{role="web",exported_role="observer"} 5x20`, 3},
		{"a target whose role is voter", "zk_members", `
			a zk_members{role="voter",exported_role="voter"} 3x20; a zk_members{role="voter",exported_role="observer"} 5x20`, 3},
	} {
		i := slices.IndexFunc(queries, func(query string) bool { return strings.Contains(query, c.metric+"{") })
		if i < 0 {
			t.Fatalf("no panel shows %s", c.metric)
		}
		want := []object{{"labels": `{namespace="production",job="app"}`, "value": c.want}}
		tests = append(tests, promtoolCase(c.name, c.series, queries[i], want))
	}
	runPromtool(t, tests)
}

// With a query over the dashboard's time range, a panel with a single number would
// keep showing the last value of a series that has become absent.
func TestDashboardShowsNoOldNumbers(t *testing.T) {
	var dashboard struct {
		Panels []struct {
			Type, Title string
			Targets     []struct{ Instant bool }
		}
	}
	if err := json.Unmarshal(must(os.ReadFile("../../../docs/grafana.json"))(t), &dashboard); err != nil {
		t.Fatal(err)
	}
	for _, p := range dashboard.Panels {
		for _, query := range p.Targets {
			if query.Instant != (p.Type == "stat") {
				t.Errorf("the %s %q has an instant query: %t", p.Type, p.Title, query.Instant)
			}
		}
	}
}
