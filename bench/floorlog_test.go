// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/raftstore"
)

// ordering replicates a floor's entries, and has every process apply them in
// order. An entry is committed once a follower has flushed it: a floor trusts
// that the leader, which began earlier, has flushed it too.
type ordering interface {
	propose(entry []byte)         // on the leader
	acked(peer int, index uint64) // on the leader
	append(logs []*raft.Log)      // on a follower; returns when they are flushed
	commit(index uint64)          // on a follower
}

// floorLog uses zk's log files, and keeps the last 32 to 64 MiB.
type floorLog struct {
	*raftstore.Segments
	queue chan []*raft.Log // nil unless it flushes in the background
	mark  uint64           // the last index at the last compaction
	bytes int              // since then
}

func openFloorLog(dir string) (*floorLog, error) {
	segments, err := raftstore.OpenSegments(dir, raft.NewInmemStore())
	return &floorLog{Segments: segments}, err
}

// flushInBackground lets the leader replicate entries while it flushes them.
func (l *floorLog) flushInBackground() {
	l.queue = make(chan []*raft.Log, 64)
	go func() {
		for logs := range l.queue {
			for len(l.queue) > 0 {
				logs = append(logs, <-l.queue...)
			}
			l.flush(logs)
		}
	}()
}

func (l *floorLog) StoreLogs(logs []*raft.Log) error {
	if l.queue == nil {
		l.flush(logs)
	} else {
		l.queue <- logs
	}
	return nil
}

func (l *floorLog) flush(logs []*raft.Log) {
	err := l.Segments.StoreLogs(logs)
	for _, entry := range logs {
		l.bytes += len(entry.Data)
	}
	if err == nil && l.bytes > 32<<20 {
		err = l.DeleteRange(0, l.mark)
		l.mark, l.bytes = logs[len(logs)-1].Index, 0
	}
	if err != nil {
		panic(err)
	}
}

// bareOrdering has no Raft. Whichever goroutine has a message takes the next step.
type bareOrdering struct {
	f    *floor
	log  *floorLog
	last uint64 // the index of the leader's last entry

	mu        sync.Mutex // guards the fields below
	unapplied []*raft.Log
	committed uint64
}

func newBareOrdering(f *floor, log *floorLog) (ordering, error) {
	if f.self == 0 {
		log.flushInBackground()
	}
	return &bareOrdering{f: f, log: log}, nil
}

func (o *bareOrdering) propose(entry []byte) {
	o.last++
	l := &raft.Log{Index: o.last, Data: entry}
	o.append([]*raft.Log{l})
	for _, p := range o.f.peers {
		p.sendEntries(l)
	}
}

func (o *bareOrdering) append(logs []*raft.Log) {
	o.log.StoreLogs(logs)
	o.advance(logs, 0)
}

func (o *bareOrdering) acked(_ int, index uint64) { o.advance(nil, index) }
func (o *bareOrdering) commit(index uint64)       { o.advance(nil, index) }

// advance applies what this process has and knows to be committed.
func (o *bareOrdering) advance(logs []*raft.Log, committed uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.unapplied, o.committed = append(o.unapplied, logs...), max(o.committed, committed)
	for ; len(o.unapplied) > 0 && o.unapplied[0].Index <= o.committed; o.unapplied = o.unapplied[1:] {
		o.f.apply(o.unapplied[0].Index, o.unapplied[0].Data)
	}
}

// raftOrdering is hashicorp/raft. It is also raft's state machine, and a
// transport that sends the same messages as bareOrdering and no others.
type raftOrdering struct {
	raft.Transport // for the methods that send nothing
	empty

	f        *floor
	raft     *raft.Raft
	requests chan raft.RPC
	acks     [members]chan struct{}

	lastTerm, committed uint64 // of a follower
}

func newRaftOrdering(f *floor, log *floorLog) (ordering, error) {
	o := &raftOrdering{f: f, requests: make(chan raft.RPC, 1), lastTerm: 1}
	var servers raft.Configuration
	for i := range members {
		id := strconv.Itoa(i)
		servers.Servers = append(servers.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
		o.acks[i] = make(chan struct{}, 1)
	}
	_, o.Transport = raft.NewInmemTransport(servers.Servers[f.self].Address)
	c := raft.DefaultConfig()
	c.LocalID, c.Logger, c.BatchApplyCh = servers.Servers[f.self].ID, hclog.NewNullLogger(), true
	const never = 24 * time.Hour
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = never, never, never
	c.CommitTimeout, c.SnapshotInterval = never, never
	votes, snapshots := raft.NewInmemStore(), raft.NewDiscardSnapshotStore()
	if err := raft.BootstrapCluster(c, log, votes, snapshots, o, servers); err != nil {
		return nil, err
	}
	if f.self == 0 {
		log.flushInBackground()
	}
	cache, err := raft.NewLogCache(128, log)
	if err != nil {
		return nil, err
	}
	if o.raft, err = raft.NewRaft(c, o, cache, votes, snapshots, o); err == nil && f.self == 0 {
		o.request(&raft.TimeoutNowRequest{RPCHeader: floorHeader})
		<-o.raft.LeaderCh()
	}
	return o, err
}

var floorHeader = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("0"), Addr: []byte("0")}

// request hands raft a request of the leader.
func (o *raftOrdering) request(command any) <-chan raft.RPCResponse {
	response := make(chan raft.RPCResponse, 1)
	o.requests <- raft.RPC{Command: command, RespChan: response}
	return response
}

func (o *raftOrdering) propose(entry []byte)     { o.raft.Apply(entry, 0) }
func (o *raftOrdering) acked(peer int, _ uint64) { o.acks[peer] <- struct{}{} }

func (o *raftOrdering) append(logs []*raft.Log) {
	term := logs[0].Term
	<-o.request(&raft.AppendEntriesRequest{
		RPCHeader: floorHeader, Term: term, PrevLogEntry: logs[0].Index - 1, PrevLogTerm: o.lastTerm,
		Entries: logs, LeaderCommitIndex: o.committed,
	})
	o.lastTerm = term
}

func (o *raftOrdering) commit(index uint64) {
	o.committed = index
	o.request(&raft.AppendEntriesRequest{RPCHeader: floorHeader, Term: o.lastTerm, LeaderCommitIndex: index})
}

func (o *raftOrdering) Apply(l *raft.Log) any {
	o.f.apply(l.Index, l.Data)
	return nil
}

func (o *raftOrdering) Consumer() <-chan raft.RPC { return o.requests }

func (o *raftOrdering) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (o *raftOrdering) AppendEntries(
	id raft.ServerID, _ raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if peer := int(id[0] - '0'); len(args.Entries) > 0 {
		o.f.peers[peer-1].sendEntries(args.Entries...)
		<-o.acks[peer]
	}
	resp.Term, resp.Success = args.Term, true
	return nil
}

func (o *raftOrdering) RequestVote(
	_ raft.ServerID, _ raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	resp.Term, resp.Granted = args.Term, true
	return nil
}
