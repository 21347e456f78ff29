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

// Stats has a server's counters, for any metrics system. Latencies are measured
// from the arrival of a request to its answer. Requests, Namespaces, Throttled, Large
// and EventBytes leave out the clients of [Open], whose events count as BytesSent.
type Stats struct {
	Connections    int   // now, those without a session included
	Outstanding    int64 // requests that wait for their answer
	Received, Sent int64 // frames, events included
	MinLatency     time.Duration
	AvgLatency     time.Duration
	MaxLatency     time.Duration
	Uptime         time.Duration

	Rejected int64 // connections closed at once, for a limit
	Refused  int64 // sessions that could not be attached: expired, or the password was wrong
	// RuleBreakers counts the connections that were closed because the client
	// broke the protocol, read too slowly, or sent nothing.
	RuleBreakers int64
	SlowReaders  int64 // of those, the ones that did not take their events
	AuthFailed   int64 // identities refused
	Large        int64 // answers of more than 1 MiB, which Java's client does not take
	Panics       int64 // faults of this package, each of which cost one connection

	Connects  int64 // requests for a session
	Attaches  int64 // of those, the ones for a session that was there already
	Dropped   int64 // connections with a session that ended before the client had closed it
	Silent    int64 // connections that ended because no session was asked for in time
	TooLong   int64 // connections closed because of a request that is longer than Limits.Frame
	Throttled int64 // requests refused because a queue was full
	Unserved  int64 // requests for a session that were turned away, because the member had no leader

	HandshakesRefused int64 // TLS handshakes refused because too many were under way
	HandshakesFailed  int64 // TLS handshakes that began and failed, for any reason

	BytesReceived, BytesSent, EventBytes int64 // of requests, their answers, and events

	Reads, Updates zk.Summary[time.Duration] // latencies: sync and watches count as reads, auth and close as updates
	Requests       map[string]int64          // answered requests, by the names that mntr has for them
	Namespaces     map[string]NamespaceStats // by their names
}

// counters has the figures behind Stats. Any goroutine may update them.
type counters struct {
	outstanding, received, sent                                    atomic.Int64
	rejected, refused, violations, slow, authFailed, large, panics atomic.Int64
	connects, attaches, dropped, silent, tooLong, throttled        atomic.Int64
	unserved, handshakesRefused, handshakesFailed                  atomic.Int64
	handshakes                                                     atomic.Int64 // TLS handshakes under way
	bytesIn, bytesOut, eventBytes                                  atomic.Int64
	reads, updates                                                 zk.Recorder[time.Duration]
	// requests counts the answered requests, at the index slot(opcode).
	requests   [128]atomic.Int64
	namespaces namespaces

	remoteOutstanding atomic.Int64 // requests of zk.Remotes, which Limits.InFlight does not count

	mu        sync.Mutex // guards the fields below
	latency   latency
	responses sizes
}

// slot returns an opcode's index in counters.requests. The opcodes in
// requestNames all differ in their low seven bits.
func slot(op zkproto.Opcode) int { return int(op) & 127 }

// latency sums up durations.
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
	if l.sum < 0 { // it has overflowed, so the mean starts again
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

// sizes has the last, the smallest and the largest of some lengths. Each is -1
// before the first.
type sizes struct{ last, min, max int }

func (s *sizes) add(n int) {
	s.last = n
	if s.min < 0 || n < s.min {
		s.min = n
	}
	s.max = max(s.max, n)
}

// countConnect counts a connect request. session is 0 if it asks for a new one.
func (k *counters) countConnect(session int64) {
	k.connects.Add(1)
	if session != 0 {
		k.attaches.Add(1)
	}
}

// countReply counts an answer, and reports whether it is a large one.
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

// responseSizes returns the sizes of the answers since the last reset.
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

// requestNames are what mntr calls the requests in its keys op_count_NAME.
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

// Figures yields ZooKeeper's metrics by their names, as far as zk has something
// for them to show. They are those of mntr, for programs that show figures in
// another way. A value is a string, an int64, a float64, a zk.Summary of times
// or numbers, or a map from namespaces to numbers or their summaries.
func (s *Server) Figures(ctx context.Context) iter.Seq2[string, any] {
	return func(yield func(string, any) bool) {
		if s.Member != nil {
			s.start()
			s.monitor.metrics(ctx)(yield)
		}
	}
}

// Commands lists ZooKeeper's AdminServer commands by their names, in order.
func (s *Server) Commands() (names []string) {
	for _, c := range commands() {
		names = append(names, c.name())
	}
	return names
}

// Command answers a command of ZooKeeper's AdminServer, under any of its names,
// with the fields of its JSON. "command" and "error" are always there. Commands
// that change something do so only if change is set. The server need not serve.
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
