// SPDX-License-Identifier: Apache-2.0

package zkprom

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
)

type text string

func (s text) WriteMetrics(_ context.Context, w io.Writer) error {
	if s == "" {
		return errors.New("the member has stopped")
	}
	_, err := io.WriteString(w, string(s))
	return err
}

// Every metric of the source reaches the registry, whatever its type and
// labels.
func TestCollectorExportsEveryMetric(t *testing.T) {
	const exposition = `# HELP zk_up Whether the member runs.
# TYPE zk_up gauge
zk_up 1
# HELP zk_reads_total Reads of this member.
# TYPE zk_reads_total counter
zk_reads_total 12
# HELP zk_member_reachable Whether another member answers the leader.
# TYPE zk_member_reachable gauge
zk_member_reachable{peer="a\"b"} 1
zk_member_reachable{peer="c"} 0
# HELP zk_write_duration_seconds Writes of this member.
# TYPE zk_write_duration_seconds summary
zk_write_duration_seconds{quantile="0.5"} 0.25
zk_write_duration_seconds_sum 1
zk_write_duration_seconds_count 4
# HELP zk_job_run_seconds Runs of queue jobs.
# TYPE zk_job_run_seconds histogram
zk_job_run_seconds_bucket{kind="",queue="/q",le="0.001048576"} 0
zk_job_run_seconds_bucket{kind="",queue="/q",le="1.073741824"} 3
zk_job_run_seconds_bucket{kind="",queue="/q",le="+Inf"} 4e+06
zk_job_run_seconds_sum{kind="",queue="/q"} 9e+06
zk_job_run_seconds_count{kind="",queue="/q"} 4e+06
# TYPE znode_count untyped
znode_count 7
`
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(New(text(exposition)))
	if err := testutil.GatherAndCompare(registry, strings.NewReader(exposition)); err != nil {
		t.Error(err)
	}
	failing := prometheus.NewRegistry()
	failing.MustRegister(New(text("")))
	if _, err := failing.Gather(); err == nil || !strings.Contains(err.Error(), "the member has stopped") {
		t.Errorf("got %v, want an error that says that the member has stopped", err)
	}
}
