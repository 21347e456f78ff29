// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
)

// mntr returns the answer to the mntr command: one metric on each line.
func (m *monitor) mntr(ctx context.Context) string {
	var b strings.Builder
	for key, value := range m.metrics(ctx) {
		emitFlat(key, value, func(key string, value any) {
			if v, ok := value.(float64); ok {
				value = double(v)
			}
			fmt.Fprintf(&b, "zk_%s\t%v\n", key, value)
		})
	}
	return b.String()
}

// metrics returns an iterator over the server's metrics. It implements
// Server.Figures, whose comment describes the values.
func (m *monitor) metrics(ctx context.Context) iter.Seq2[string, any] {
	return func(yield func(string, any) bool) {
		going := true
		m.emitMetrics(ctx, func(key string, value any) {
			switch v := value.(type) {
			case int:
				value = int64(v)
			case uint64:
				value = int64(v)
			}
			going = going && yield(key, value)
		})
	}
}

// emitMetrics calls emit once for each metric, with the key that ZooKeeper uses
// for that metric.
func (m *monitor) emitMetrics(ctx context.Context, emit func(key string, value any)) {
	st, ms, mode := m.stats(), m.member.Stats(), m.serverState(ctx)
	sizes := m.counters.responseSizes()
	emit("version", m.version)
	emit("server_state", mode)
	emit("avg_latency", millis(st.AvgLatency))
	emit("min_latency", st.MinLatency.Milliseconds())
	emit("max_latency", st.MaxLatency.Milliseconds())
	emit("packets_received", st.Received)
	emit("packets_sent", st.Sent)
	emit("num_alive_connections", st.Connections)
	emit("outstanding_requests", st.Outstanding)
	emit("watch_count", ms.Watches)
	emit("local_sessions", ms.LocalSessions)
	emit("uptime", st.Uptime.Milliseconds())
	emit("last_client_response_size", sizes.last)
	emit("min_client_response_size", sizes.min)
	emit("max_client_response_size", sizes.max)
	emit("connection_rejected", st.Rejected)
	emit("auth_failed_count", st.AuthFailed)
	emit("outstanding_tls_handshake", m.counters.handshakes.Load())
	if open, highest, ok := descriptors(); ok {
		emit("open_file_descriptor_count", open)
		emit("max_file_descriptor_count", highest)
	}
	m.emitMeasurements(mode, &st, &ms, emit)
	if !ms.CaughtUp { // The remaining metrics describe the tree, or are read from it.
		return
	}
	emit("znode_count", ms.Znodes+1) // Add 1, because ZooKeeper counts the root twice (DM-16).
	emit("ephemerals_count", ms.Ephemerals)
	emit("approximate_data_size", ms.DataBytes)
	emit("global_sessions", ms.Sessions)
	m.quotas(ctx, emit)
	config := configText(ctx, m.member)
	if config == "" {
		emit("quorum_size", 1)
		return
	}
	emit("quorum_size", strings.Count(config, ":participant"))
	switch mode {
	case "leader":
		emit("peer_state", "leading - broadcast")
		followers, observers, behind := 0, 0, 0
		list, _ := m.member.Members(ctx)
		for _, i := range list {
			switch {
			case i.ID == m.member.ID() || i.LastSeen.IsZero():
			case i.Behind:
				behind++
			case i.Voter:
				followers++
			default:
				observers++
			}
		}
		emit("learners", followers+observers+behind)
		emit("synced_followers", followers)
		emit("synced_non_voting_followers", 0)
		emit("synced_observers", observers)
	case "follower":
		emit("peer_state", "following - broadcast")
	case "observer":
		emit("peer_state", "observing - broadcast")
	}
}

// descriptors returns the number of files that the process has open, and the
// maximum number that it may open. ok is false on a system without /proc.
func descriptors() (open, highest int, ok bool) {
	list, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return 0, 0, false
	}
	limits, err := os.ReadFile("/proc/self/limits")
	if err != nil {
		return 0, 0, false
	}
	_, after, found := strings.Cut(string(limits), "Max open files")
	fields := strings.Fields(after)
	if !found || len(fields) == 0 {
		return 0, 0, false
	}
	highest, err = strconv.Atoi(fields[0])
	return len(list), highest, err == nil
}

// emitMeasurements emits the counters and summaries that the mntr command
// reports (OP-20). docs/zookeeper/compatibility.md lists the ZooKeeper metrics
// that zk does not report, and explains why.
func (m *monitor) emitMeasurements(mode string, st *Stats, ms *zk.Stats, emit func(string, any)) {
	emit("quorum_ack_latency", ms.Commits)
	emit("fsynctime", ms.LogWrites)
	emit("snapshottime", ms.Snapshots)
	emit("dbinittime", once(ms.Loading))
	emit("election_time", ms.Elections)
	emit("follower_sync_time", ms.CatchUps)
	emit("unavailable_time", ms.Outages)
	emit("leader_unavailable_time", ms.LeaderOutages)
	emit("readlatency", st.Reads)
	emit("updatelatency", st.Updates)
	emit("propagation_latency", ms.Propagation)
	emit("write_final_proc_time_ms", ms.Applies)
	emit("startup_txns_loaded", once(ms.Loaded))
	emit("node_created_watch_count", ms.Created)
	emit("node_deleted_watch_count", ms.Deleted)
	emit("node_changed_watch_count", ms.Changed)
	emit("node_children_watch_count", ms.Children)

	total := int64(0)
	for _, name := range slices.Sorted(maps.Keys(st.Requests)) {
		emit("op_count_"+name, st.Requests[name])
		total += st.Requests[name]
	}
	for _, c := range [...]struct {
		key   string
		count int64
	}{
		{"op_count_total", total},
		{"bytes_received_count", st.BytesReceived},
		{"response_bytes", st.BytesSent},
		{"watch_bytes", st.EventBytes},
		{"connection_request_count", st.Connects},
		{"connection_revalidate_count", st.Attaches},
		{"connection_drop_count", st.Dropped},
		{"sessionless_connections_expired", st.Silent},
		{"stale_sessions_expired", ms.Expired},
		{"cnxn_closed_without_zk_server_running", st.Unserved},
		{"tls_handshake_exceeded", st.HandshakesRefused},
		{"unsuccessful_handshake", st.HandshakesFailed},
		{"throttled_ops", st.Throttled},
		{"large_requests_rejected", st.TooLong},
		{"ttl_node_created_count", ms.TTLCreated},
		{"ttl_node_deleted_count", ms.TTLReaped},
		{"looking_count", ms.LeaderLosses},
		{"snap_count", ms.SnapshotsSent},
		{"proposal_count", ms.Proposals.Count},
		{"commit_count", ms.Commits.Count},
		{"pending_syncs", ms.Waiting},
		{"digest_mismatches_count", ms.DigestMismatches},
		{"ensemble_auth_fail", ms.Refusals},
		{"unrecoverable_error_count", ms.Faults},
	} {
		emit(c.key, c.count)
	}
	if mode == "leader" {
		last, lowest, highest := proposalSizes(ms)
		emit("last_proposal_size", last)
		emit("min_proposal_size", lowest)
		emit("max_proposal_size", highest)
		if !ms.LeaderSince.IsZero() {
			emit("leader_uptime", time.Since(ms.LeaderSince).Milliseconds())
		}
	}
	read, written, exceeded := map[string]zk.Summary[int64]{}, map[string]zk.Summary[int64]{}, map[string]int64{}
	for name, n := range st.Namespaces {
		if m.member.Listed("/" + name) { // Omit names that an ACL hides, as mntr requires no login (WP-67).
			read[name], written[name], exceeded[name] = n.Read, n.Written, n.QuotaExceeded
		}
	}
	emit("read_per_namespace", read)
	emit("write_per_namespace", written)
	emit("quota_exceeded_error_per_namespace", exceeded)
}

// once returns a summary of the single value v.
func once[T ~int64](v T) zk.Summary[T] { return zk.Summary[T]{Count: 1, Sum: v, Min: v, Max: v} }

// detailed is the set of summary metrics for which the mntr command also
// reports quantiles.
var detailed = map[string]bool{
	"readlatency": true, "updatelatency": true, "propagation_latency": true, "quorum_ack_latency": true,
	"write_final_proc_time_ms": true,
}

// emitFlat converts a structured metric to the flat keys and values that the
// mntr command prints:
//
//   - A summary becomes five keys (avg_, min_, max_, cnt_ and sum_), or nine if
//     it has quantiles. Durations are converted to milliseconds.
//   - A map becomes one metric for each namespace, with the namespace's name as
//     a prefix of the key.
//   - Any other value is emitted unchanged.
func emitFlat(key string, value any, emit func(key string, value any)) {
	switch v := value.(type) {
	case zk.Summary[time.Duration]:
		emitMean(emit, key, millis(v.Sum), v.Count)
		emit("min_"+key, v.Min.Milliseconds())
		emit("max_"+key, v.Max.Milliseconds())
		emit("cnt_"+key, v.Count)
		emit("sum_"+key, v.Sum.Milliseconds())
		if detailed[key] {
			emit("p50_"+key, v.P50.Milliseconds())
			emit("p95_"+key, v.P95.Milliseconds())
			emit("p99_"+key, v.P99.Milliseconds())
			emit("p999_"+key, v.P999.Milliseconds())
		}
	case zk.Summary[int64]:
		emitMean(emit, key, float64(v.Sum), v.Count)
		emit("min_"+key, v.Min)
		emit("max_"+key, v.Max)
		emit("cnt_"+key, v.Count)
		emit("sum_"+key, v.Sum)
	case map[string]zk.Summary[int64]:
		for _, name := range slices.Sorted(maps.Keys(v)) {
			emitFlat(name+"_"+key, v[name], emit)
		}
	case map[string]int64:
		for _, name := range slices.Sorted(maps.Keys(v)) {
			emit(name+"_"+key, v[name])
		}
	default:
		emit(key, value)
	}
}

func emitMean(emit func(string, any), key string, sum float64, count int64) {
	emit("avg_"+key, sum/float64(max(count, 1)))
}

// proposalSizes returns the last, the smallest and the largest size of the
// leader's proposals. All three are -1 if there has been no proposal yet.
func proposalSizes(ms *zk.Stats) (last, lowest, highest int64) {
	if ms.Proposals.Count == 0 {
		return -1, -1, -1
	}
	return ms.LastProposal, ms.Proposals.Min, ms.Proposals.Max
}

// quotaRoot is the znode below which quotas are kept.
const quotaRoot = "/zookeeper/quota"

// quotas emits the limits and the usage of all quotas, summed for each
// namespace, meaning each child of the root (DM-78). If a quota has both a hard
// and a soft limit, the hard limit is used.
func (m *monitor) quotas(ctx context.Context, emit func(string, any)) {
	sums := map[string]map[string]int64{}
	err := m.member.View(ctx, func(v *zk.View) error {
		for z, err := range v.Walk(quotaRoot) {
			if err != nil {
				return err
			}
			dir, base := zkpath.Split(z.Path)
			name := topOf(strings.TrimPrefix(dir, quotaRoot))
			if name == "" || !m.member.Listed(z.Path+"/") {
				// Skip a quota on the root, which has no effect (DM-77), and
				// any quota that an ACL hides (WP-67).
				continue
			}
			fields := quotaFields(z.Data)
			add := func(key string, names ...string) {
				for _, n := range names {
					if v, ok := fields[n]; ok && v > -1 {
						if sums[key] == nil {
							sums[key] = map[string]int64{}
						}
						sums[key][name] += v
						return
					}
				}
			}
			switch base {
			case "zookeeper_limits":
				add("quota_count_limit_per_namespace", "countHardLimit", "count")
				add("quota_bytes_limit_per_namespace", "byteHardLimit", "bytes")
			case "zookeeper_stats":
				add("quota_count_usage_per_namespace", "count")
				add("quota_bytes_usage_per_namespace", "bytes")
			}
		}
		return nil
	})
	if err != nil {
		return // Emit nothing, because partial sums would be misleading.
	}
	for _, key := range slices.Sorted(maps.Keys(sums)) {
		emit(key, sums[key])
	}
}

// quotaFields parses the data of a quota's znode, such as
// "count=1,bytes=2=;byteHardLimit=3", into a map from field names to values
// (DM-71).
func quotaFields(text string) map[string]int64 {
	fields := map[string]int64{}
	for f := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' || r == ';' }) {
		name, value, _ := strings.Cut(f, "=")
		if n, err := strconv.ParseInt(strings.TrimRight(value, "="), 10, 64); err == nil {
			fields[name] = n
		}
	}
	return fields
}
