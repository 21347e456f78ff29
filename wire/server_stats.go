// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// Stats is a snapshot of a Server's counters, which you can export to any
// metrics system. Latencies are measured from the arrival of a request until
// its reply.
//
// Traffic of Go clients (see [Open]) is not counted in the fields Requests,
// Namespaces, Throttled, Large and EventBytes. The bytes of the watch events
// that are sent to Go clients are counted in BytesSent rather than in
// EventBytes.
type Stats struct {
	Connections    int   // currently open connections, including those without a session
	Outstanding    int64 // requests that have not been answered yet
	Received, Sent int64 // protocol messages (frames), including watch events
	MinLatency     time.Duration
	AvgLatency     time.Duration
	MaxLatency     time.Duration
	Uptime         time.Duration

	Rejected int64 // connections that were closed on arrival because of a limit
	Refused  int64 // failed attempts to resume a session: it had expired, or the password was wrong
	// RuleBreakers counts the connections that the server has closed because
	// the client violated the protocol, read too slowly, or sent nothing for
	// too long.
	RuleBreakers int64
	SlowReaders  int64 // the RuleBreakers that did not read their watch events fast enough
	AuthFailed   int64 // rejected attempts to authenticate
	Large        int64 // replies of more than 1 MiB, which the Java client rejects
	Panics       int64 // recovered panics, each of which closed one connection

	Connects  int64 // requests to open or resume a session
	Attaches  int64 // the Connects that asked to resume an existing session
	Dropped   int64 // connections with a session that ended before the client had closed the session
	Silent    int64 // connections that were closed because the client did not request a session in time
	TooLong   int64 // connections that were closed because a request exceeded Limits.Frame
	Throttled int64 // requests that were rejected because a queue was full
	Unserved  int64 // requests for a session that were rejected because the member had no leader

	HandshakesRefused int64 // TLS handshakes that were rejected because of Limits.Handshakes
	HandshakesFailed  int64 // TLS handshakes that began and failed, for any reason

	BytesReceived, BytesSent, EventBytes int64 // total bytes of requests, replies and watch events, respectively

	// Reads and Updates summarize the latencies of requests. Syncs and requests
	// that manage watches count as reads. Adding credentials and closing a
	// session count as updates.
	Reads, Updates zk.Summary[time.Duration]

	// Requests counts the answered requests by type. The keys are the names
	// that ZooKeeper's mntr command uses, such as "get_data".
	Requests map[string]int64

	// Namespaces holds the statistics of each child of the root, by the child's
	// name.
	Namespaces map[string]NamespaceStats
}

// counters holds the live counters from which Stats is built. It is safe for
// concurrent use.
type counters struct {
	outstanding, received, sent                                    atomic.Int64
	rejected, refused, violations, slow, authFailed, large, panics atomic.Int64
	connects, attaches, dropped, silent, tooLong, throttled        atomic.Int64
	unserved, handshakesRefused, handshakesFailed                  atomic.Int64
	handshakes                                                     atomic.Int64 // TLS handshakes in progress
	bytesIn, bytesOut, eventBytes                                  atomic.Int64
	reads, updates                                                 zk.Recorder[time.Duration]
	// requests counts the answered requests of each opcode. The function slot
	// maps an opcode to its index.
	requests   [128]atomic.Int64
	namespaces namespaces

	remoteOutstanding atomic.Int64 // unanswered requests of zk.Remotes; exempt from Limits.InFlight

	mu        sync.Mutex // guards the fields below
	latency   latency
	responses sizes
}

// slot returns the index of op in counters.requests. Using the low seven bits
// is enough, because the opcodes in requestNames all differ in those bits.
func slot(op zkproto.Opcode) int { return int(op) & 127 }

// latency tracks the minimum, the maximum and the mean of a series of
// durations.
type latency struct {
	count    int64
	sum      time.Duration
	min, max time.Duration
}

func (l *latency) add(d time.Duration) {
	if l.count == 0 || d < l.min {
		l.min = d
	}
	l.max = max(l.max, d)
	l.sum += d
	if l.sum < 0 { // The sum has overflowed, so restart the mean.
		l.sum, l.count = d, 0
	}
	l.count++
}

func (l *latency) avg() time.Duration {
	if l.count == 0 {
		return 0
	}
	return l.sum / time.Duration(l.count)
}

// sizes tracks the last, the smallest and the largest of a series of lengths.
// All three are -1 until the first length is added.
type sizes struct{ last, min, max int }

func (s *sizes) add(n int) {
	s.last = n
	if s.min < 0 || n < s.min {
		s.min = n
	}
	s.max = max(s.max, n)
}

// countConnect counts a connect request. session is the ID of the session that
// the client wants to resume, or 0 if it asks for a new session.
func (k *counters) countConnect(session int64) {
	k.connects.Add(1)
	if session != 0 {
		k.attaches.Add(1)
	}
}

// countReply updates the counters for a reply of size bytes, and reports
// whether the reply is larger than 1 MiB.
func (k *counters) countReply(r *request, code zk.Code, took time.Duration, size int) (large bool) {
	k.sent.Add(1)
	k.bytesIn.Add(int64(4 + r.size))
	k.bytesOut.Add(int64(size))
	large = size > 1<<20
	if large {
		k.large.Add(1)
	}
	if code == zk.ErrThrottled {
		k.throttled.Add(1)
	}
	if r.code != zk.ErrUnimplemented {
		k.requests[slot(r.op)].Add(1)
	}
	switch {
	case r.kind == kindWrite, r.op == zkproto.OpAuth, r.op == zkproto.OpCloseSession, r.op == zkproto.OpReconfig:
		k.updates.Add(took)
	case r.kind == kindRead:
		k.reads.Add(took)
	}
	k.namespaces.countReply(r, code, size)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.latency.add(took)
	k.responses.add(size)
	return large
}

// reset clears the counters that the srst command clears (OP-22).
func (k *counters) reset() {
	k.received.Store(0)
	k.sent.Store(0)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.latency = latency{}
	k.responses = sizes{-1, -1, -1}
}

// responseSizes returns the last, the smallest and the largest size of a reply
// since the last reset.
func (k *counters) responseSizes() sizes {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.responses
}

// Stats returns the server's counters.
func (s *Server) Stats() Stats {
	s.start()
	return s.stats.snapshot(s.registry.count(), time.Since(s.began))
}

// snapshot copies the counters into a Stats.
func (k *counters) snapshot(connections int, uptime time.Duration) Stats {
	k.mu.Lock()
	l := k.latency
	k.mu.Unlock()
	requests := make(map[string]int64, len(requestNames))
	for op, name := range requestNames {
		requests[name] = k.requests[slot(op)].Load()
	}
	return Stats{
		Connections: connections, Outstanding: k.outstanding.Load() + k.remoteOutstanding.Load(),
		Received: k.received.Load(), Sent: k.sent.Load(),
		MinLatency: l.min, AvgLatency: l.avg(), MaxLatency: l.max, Uptime: uptime,
		Rejected:          k.rejected.Load(),
		Refused:           k.refused.Load(),
		RuleBreakers:      k.violations.Load(),
		SlowReaders:       k.slow.Load(),
		AuthFailed:        k.authFailed.Load(),
		Large:             k.large.Load(),
		Panics:            k.panics.Load(),
		Connects:          k.connects.Load(),
		Attaches:          k.attaches.Load(),
		Dropped:           k.dropped.Load(),
		Silent:            k.silent.Load(),
		TooLong:           k.tooLong.Load(),
		Throttled:         k.throttled.Load(),
		Unserved:          k.unserved.Load(),
		HandshakesRefused: k.handshakesRefused.Load(),
		HandshakesFailed:  k.handshakesFailed.Load(),
		BytesReceived:     k.bytesIn.Load(),
		BytesSent:         k.bytesOut.Load(),
		EventBytes:        k.eventBytes.Load(),
		Reads:             k.reads.Summary(),
		Updates:           k.updates.Summary(),
		Requests:          requests,
		Namespaces:        k.namespaces.stats(),
	}
}

// requestNames maps each opcode to the NAME in its mntr metric, op_count_NAME.
var requestNames = map[zkproto.Opcode]string{
	zkproto.OpPing:            "ping",
	zkproto.OpCreate:          "create",
	zkproto.OpCreate2:         "create2",
	zkproto.OpCreateContainer: "create_container",
	zkproto.OpCreateTTL:       "create_ttl",
	zkproto.OpDelete:          "delete",
	zkproto.OpSetData:         "set_data",
	zkproto.OpSetACL:          "set_acl",
	zkproto.OpMulti:           "multi",
	zkproto.OpExists:          "exists",
	zkproto.OpGetData:         "get_data",
	zkproto.OpGetACL:          "get_acl",
	zkproto.OpGetChildren:     "get_children",
	zkproto.OpGetChildren2:    "get_children2",
	zkproto.OpCountChildren:   "get_all_children_number",
	zkproto.OpGetEphemerals:   "get_ephemerals",
	zkproto.OpMultiRead:       "multi_read",
	zkproto.OpSync:            "sync",
	zkproto.OpAddWatch:        "add_watch",
	zkproto.OpCheckWatches:    "check_watches",
	zkproto.OpRemoveWatches:   "remove_watches",
	zkproto.OpSetWatches:      "set_watches",
	zkproto.OpSetWatches2:     "set_watches2",
	zkproto.OpAuth:            "auth",
	zkproto.OpSASL:            "sasl",
	zkproto.OpWhoAmI:          "who_am_i",
	zkproto.OpReconfig:        "reconfig",
	zkproto.OpCloseSession:    "close_session",
}

// Figures returns an iterator over the metrics that ZooKeeper's mntr command
// reports, for programs that export them in another format. It yields each
// metric under ZooKeeper's name for it, and omits the metrics that have no
// equivalent in zk.
//
// The type of a value depends on the metric:
//
//   - A simple metric is a string, an int64 or a float64.
//   - A distribution is a [zk.Summary] of durations or of numbers.
//   - A metric that is kept for each namespace (each child of the root) is a
//     map from namespaces to numbers, or to summaries of numbers.
func (s *Server) Figures(ctx context.Context) iter.Seq2[string, any] {
	return func(yield func(string, any) bool) {
		if s.Member != nil {
			s.start()
			s.monitor.metrics(ctx)(yield)
		}
	}
}

// Commands returns the names of the ZooKeeper AdminServer commands that
// [Server.Command] supports, in sorted order.
func (s *Server) Commands() (names []string) {
	for _, c := range commands() {
		names = append(names, c.name())
	}
	return names
}

// Command executes one of the monitoring commands that ZooKeeper offers through
// its HTTP interface, the AdminServer. It returns the command's JSON response
// as a map. The name argument may be the command's name or any of its aliases.
// The result always has the fields "command" and "error".
//
// A command with side effects, such as resetting the statistics, is executed
// only if change is true. Command can be used without calling Serve.
func (s *Server) Command(ctx context.Context, name string, args map[string][]string, change bool) map[string]any {
	c, ok := findCommand(name)
	switch {
	case !ok:
		return commandResult(name, fields{}, "Unknown command: "+name)
	case s.Member == nil:
		return commandResult(name, fields{}, errNoMember.Error())
	}
	s.start()
	return s.monitor.run(ctx, c, args, change)
}
