// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
)

// kind is the type of a metric in Prometheus.
type kind string

const (
	counted  kind = "counter"
	gauged   kind = "gauge"
	summed   kind = "summary"
	bucketed kind = "histogram"
	untyped  kind = "untyped"
)

type label struct{ name, value string }

// metric is one Prometheus series: either a single value, or a summary or
// histogram of many measurements. Durations are in seconds.
type metric struct {
	name   string
	help   string
	kind   kind
	labels []label
	value  float64 // for a summary or a histogram, the sum of the measurements

	count     int64               // for a summary or a histogram
	buckets   []bucket            // for a histogram
	quantiles [len(ranks)]float64 // for a summary; they cover the time since the member was opened
}

var ranks = [4]string{"0.5", "0.95", "0.99", "0.999"}

// collectMetrics returns a member's metrics, sorted by name. If the member is
// the leader, it also asks the other members for their progress, and waits at
// most a second for their replies.
func collectMetrics(ctx context.Context, m *zk.Member) []metric {
	ready := m.Health(ctx).Ready == nil // first, because the member may catch up while Health waits
	st := m.Stats()
	list := []metric{
		{name: "zk_build_info", help: "1, with the versions of zk and Go.", kind: gauged, value: 1, labels: []label{
			{"version", version()}, {"goversion", runtime.Version()},
		}},
	}
	gauge := func(name, help string, value float64, labels ...label) {
		list = append(list, metric{name: name, help: help, kind: gauged, value: value, labels: labels})
	}
	counter := func(name, help string, value int64) {
		list = append(list, metric{name: name, help: help, kind: counted, value: float64(value)})
	}
	truth := func(name, help string, is bool) { gauge(name, help, oneIf(is)) }
	times := func(name, help string, s zk.Summary[time.Duration]) {
		list = append(list, summarize(metric{name: name, help: help}, s, float64(time.Second)))
	}
	info := m.RoleInfo()
	truth("zk_up", "Whether the member is running.", st.Role != zk.RoleStopped)
	truth("zk_ready", "Whether the member is ready, as in readyz.", ready)
	truth("zk_has_leader", "Whether the member knows a leader.", info.Leader != "")
	truth("zk_is_leader", "Whether the member is the leader.", st.Role == zk.RoleLeader)
	gauge("zk_raft_term", "The Raft term.", float64(st.Term))
	gauge("zk_last_zxid", "The last request applied here.", float64(st.Applied))
	lag, _ := m.Lag(ctx) // a member that has stopped has nothing to apply
	gauge("zk_apply_lag_writes", "Requests known to be committed and not applied here yet.", float64(lag))
	gauge("zk_wanted_voters", "How many members should have a vote; 0 if an operator decides.",
		float64(st.WantedVoters))
	if st.CaughtUp {
		voters, observers := countMembers(ctx, m)
		gauge("zk_members", "Members of the ensemble.", float64(voters), label{"role", "voter"})
		gauge("zk_members", "Members of the ensemble.", float64(observers), label{"role", "observer"})
		gauge("zk_znodes", "Znodes of the ensemble.", float64(st.Znodes))
		gauge("zk_ephemerals", "Ephemeral znodes among them.", float64(st.Ephemerals))
		gauge("zk_sessions", "Sessions of the ensemble.", float64(st.Sessions))
		gauge("zk_data_bytes", "Bytes of paths and data.", float64(st.DataBytes))
		gauge("zk_size_bytes", "Size of the tree as it counts against its limit.", float64(st.SizeBytes))
	}
	gauge("zk_kept_bytes", "Bytes of old versions kept for open Views.", float64(st.KeptBytes))
	gauge("zk_log_size_bytes", "Bytes of the log on disk.", float64(st.LogBytes))
	gauge("zk_size_limit_bytes", "Size above which the tree may not grow; -1 for none.", float64(st.SizeLimitBytes))
	if st.DiskFreeBytes >= 0 {
		gauge("zk_disk_free_bytes", "Free bytes of the member's volume.", float64(st.DiskFreeBytes))
	}
	gauge("zk_local_sessions", "Sessions that this member alone knows.", float64(st.LocalSessions))
	gauge("zk_watches", "Watches on this member.", float64(st.Watches))
	gauge("zk_waiting_reads", "Linearizable reads and calls of Sync that wait for the leader.",
		float64(st.Waiting))
	gauge("zk_expiry_lag_seconds", "For how long expired znodes have had a backlog, as the leader.",
		st.ExpiryLag.Seconds())
	gauge("zk_scheduling_delay_seconds", "How long a runnable goroutine waits for a processor.",
		st.SchedulingDelay.Seconds())
	gauge("zk_time_ahead_seconds", "How far the ensemble's time is ahead of this member's clock.",
		st.TimeAhead.Seconds())
	if !st.CertificateEnd.IsZero() {
		gauge("zk_certificate_end_timestamp_seconds", "When the first of the member's certificates and CAs ends.",
			float64(st.CertificateEnd.Unix()))
	}
	warnings := m.Warnings()
	for _, about := range [...]string{"address", "certificate", "clock", "expiry", "load", "sequence", "space"} {
		warns := slices.ContainsFunc(warnings, func(w zk.Warning) bool { return w.About == about })
		gauge("zk_warning", "Whether something needs an operator: readyz?verbose has the details.", oneIf(warns),
			label{"about", about})
	}
	for _, s := range m.SlowMembers() {
		gauge("zk_member_slow", "1 for each member whose disk or link is slow.", 1,
			label{"peer", s.ID}, label{"part", s.Part})
	}

	counter("zk_reads_total", "Reads of this member.", st.Reads)
	counter("zk_linearizable_reads_total", "Reads and syncs that asked the leader.", st.LinearReads)
	counter("zk_scanned_znodes_total", "Znodes visited by lists and walks.", st.Scanned)
	counter("zk_write_failures_total", "Writes that were refused, timed out or were canceled on this member. "+
		"Invalid calls and those of ended sessions are left out.", st.Failures)
	counter("zk_no_space_writes_total", "Writes refused at the size limit, or near a full disk.", st.NoSpaceWrites)
	counter("zk_entries_total", "Log entries that this member made of its writes.", st.Frames)
	counter("zk_entries_forwarded_total", "Log entries sent to another member, the leader.", st.Forwards)
	counter("zk_entries_repeated_total", "Log entries sent more than once.", st.Redrives)
	counter("zk_raft_leader_changes_total", "How often the member lost its leader.", st.LeaderLosses)
	counter("zk_snapshots_sent_total", "Snapshots sent to members that lagged too far behind.", st.SnapshotsSent)
	counter("zk_watch_events_dropped_total", "Watches that overflowed because of a slow consumer.", st.WatchOverflows)
	counter("zk_sessions_expired_total", "Sessions that this member expired as the leader.", st.Expired)
	counter("zk_ttl_nodes_created_total", "TTL znodes created in the ensemble.", st.TTLCreated)
	counter("zk_ttl_nodes_deleted_total", "Expired TTL znodes deleted by this member as the leader.",
		st.TTLReaped)
	counter("zk_state_hash_mismatches_total", "1 if the member stopped because its state differs from the leader's.",
		st.DigestMismatches)
	counter("zk_faults_total", "1 if the member stopped by itself.", st.Faults)
	counter("zk_refused_streams_total", "Streams between members refused for a bad or missing certificate.",
		st.Refusals)

	times("zk_write_duration_seconds", "Writes of this member, until they are acknowledged.", m.WriteTimes())
	times("zk_commit_duration_seconds", "Log entries, from the leader's proposal until it has applied them.",
		st.Commits)
	times("zk_apply_duration_seconds", "Log entries in the state machine.", st.Applies)
	times("zk_propagation_seconds",
		"Log entries, from the leader's timestamp to their application here, by both clocks.",
		st.Propagation)
	times("zk_log_fsync_duration_seconds", "Writes to the log, until they are on disk.", st.LogWrites)
	times("zk_snapshot_duration_seconds", "Writing a snapshot.", st.Snapshots)
	times("zk_raft_election_duration_seconds", "How long no leader was known.", st.Elections)
	times("zk_raft_leader_unavailable_seconds", "From the loss of a leader until the member had applied the "+
		"beginning of the next leadership.", st.Outages)
	list = append(list, summarize(metric{name: "zk_entry_bytes",
		help: "Sizes of the log entries that this member proposed as the leader."}, st.Proposals, 1))
	list = append(list,
		histogram(metric{name: "zk_write_latency_seconds", help: "zk_write_duration_seconds as a histogram."},
			m.WriteHistogram(), writeBounds),
		histogram(metric{name: "zk_log_fsync_latency_seconds", help: "zk_log_fsync_duration_seconds as a histogram."},
			m.LogWriteHistogram(), writeBounds))
	list = append(list, peerMetrics(ctx, m)...)
	slices.SortStableFunc(list, func(a, b metric) int { return strings.Compare(a.name, b.name) })
	return list
}

// summarize returns a summary metric for the measurements in s, which it
// divides by unit. The name, help text and labels come from the first argument.
func summarize[T ~int64](to metric, s zk.Summary[T], unit float64) metric {
	to.kind, to.count, to.value = summed, s.Count, float64(s.Sum)/unit
	for i, q := range [...]T{s.P50, s.P95, s.P99, s.P999} {
		to.quantiles[i] = float64(q) / unit
	}
	return to
}

// peerMetrics returns metrics about the other members if m is the leader, and
// nil otherwise. It leaves out observers that have shut down, so that scaling
// down raises no alert.
func peerMetrics(ctx context.Context, m *zk.Member) (list []metric) {
	if m.Role() != zk.RoleLeader {
		return nil
	}
	members, _ := m.Members(ctx)
	for _, p := range members {
		if p.ID == m.ID() || p.ShutDown {
			continue
		}
		peer := []label{{"peer", p.ID}}
		here := metric{
			name: "zk_member_reachable", help: "Whether the leader can reach another member.",
			kind: gauged, labels: peer,
		}
		if !p.LastSeen.IsZero() {
			here.value = 1
			list = append(list, metric{
				name: "zk_member_lag_writes", help: "Writes that another member has not applied yet.", kind: gauged,
				labels: peer, value: float64(p.Lag),
			})
		}
		list = append(list, here, metric{
			name: "zk_member_voter", help: "Whether another member has a vote.", kind: gauged,
			labels: peer, value: oneIf(p.Voter),
		})
	}
	return list
}

// countMembers counts the voters and observers that the znode /zookeeper/config
// lists. That znode is empty as long as the ensemble has only ever had one
// member, so the result is always at least one voter.
func countMembers(ctx context.Context, m *zk.Member) (voters, observers int) {
	text := ""
	m.View(ctx, func(v *zk.View) error {
		z, err := v.Get("/zookeeper/config")
		text = z.Data
		return err
	})
	return max(strings.Count(text, ":participant"), 1), strings.Count(text, ":observer")
}

const module = "github.com/zk/zk"

// version returns the version of zk that this program was built with.
func version() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	for _, d := range info.Deps {
		if d.Path == module {
			return d.Version
		}
	}
	return info.Main.Version
}

// oneIf converts a boolean to the value of a gauge: 1 for true, and 0 for
// false.
func oneIf(is bool) float64 {
	if is {
		return 1
	}
	return 0
}
