// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/load"
	"github.com/zk/zk/internal/socket"
)

const (
	defaultCallTimeout = 10 * time.Second
	defaultMaxFrame    = 4 << 20

	// openTimeout bounds opening a connection: dial, TLS and handshake together.
	openTimeout = 5 * time.Second

	// closeTimeout is how long Close waits for the transport, which may in turn
	// wait for a silent peer.
	closeTimeout = 2 * time.Second

	// stallTimeout is how long a transfer under way may stand still.
	stallTimeout = 30 * time.Second

	// inboundIdle is how long an accepted connection may wait for a request. The
	// dialler finds it closed at the next call and dials again.
	inboundIdle = 10 * time.Minute

	// outboundIdle is how long a dialled connection may be idle if its pool has
	// another idle one. The last one stays open, because a peer that has lost
	// all our connections suspects that we have crashed.
	outboundIdle = time.Minute

	// maxPoolConns limits the open connections of one pool. Two pools fit twice
	// into maxInboundPerPeer, so a restarted member is accepted while the
	// connections of its previous incarnation still linger.
	maxPoolConns = 16

	maxInbound        = 4096 // accepted connections: several for each member of the largest ensemble
	maxInboundPerPeer = 64   // accepted connections of one member
	maxOpening        = 256  // accepted connections whose handshake is not done
)

var (
	// ErrNoTransport is returned for calls of a Net without a Transport.
	ErrNoTransport = errors.New("raftnet: no transport")

	// ErrClosed is returned for everything after Close.
	ErrClosed = errors.New("raftnet: closed")

	// ErrStalled is returned instead of sending what a member with a stalled
	// disk must not send.
	ErrStalled = errors.New("raftnet: storage stalled")

	// errElecting is the answer to a pre-vote while Config.Electing is true.
	errElecting = errors.New("raftnet: an election is waiting for a slow disk")

	// errInstalling is returned for votes while raft installs a snapshot.
	errInstalling = errors.New("raftnet: a snapshot is being installed")

	// ErrTooLarge is returned for a request above the limit.
	ErrTooLarge = errors.New("raftnet: message too large")
)

// A RefusedError says that the other end refused a connection.
type RefusedError struct {
	ID     string // who refused, as far as known
	Reason string // as the peer has put it
	Cause  error  // one of Config.Causes, if it has said so; the first release does not
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("raftnet: refused by %q: %s", e.ID, e.Reason)
}

// An IdentityError says that the other end of a connection is not who it should
// be, or cannot prove that it is who it claims to be.
type IdentityError struct {
	Want    string // the id we meant to reach; empty if any
	Claimed string // the id the other end announced
	Problem string
}

func (e *IdentityError) Error() string {
	if e.Want != "" && e.Want != e.Claimed {
		return fmt.Sprintf("raftnet: expected %q but reached %q: %s", e.Want, e.Claimed, e.Problem)
	}
	return fmt.Sprintf("raftnet: identity %q: %s", e.Claimed, e.Problem)
}

// A RemoteError is an error that the other end answered a call with. The
// connection is fine.
type RemoteError struct {
	Text string
}

func (e *RemoteError) Error() string {
	return "raftnet: answered: " + e.Text
}

// A Transport carries connections between members.
type Transport interface {
	// Dial opens a connection to the member at addr. Several goroutines may dial
	// at once. It returns early when ctx ends. If nothing listens at addr
	// the error matches syscall.ECONNREFUSED.
	Dial(ctx context.Context, addr string) (net.Conn, error)

	// Accept waits for the next connection. One goroutine calls it. After Close
	// it returns an error.
	Accept() (net.Conn, error)

	// Close stops accepting and makes a waiting Accept return.
	Close() error

	// Addr is where other members reach this one.
	Addr() string
}

// Config says how a Net reaches its peers, and holds its callbacks. Callbacks
// may run on several goroutines at once, and never under a lock of the Net.
type Config struct {
	// Transport carries the connections. The Net closes it. Nil means that there are
	// no peers: calls fail with ErrNoTransport.
	Transport Transport

	// Local is what this member announces; asked at each handshake. Its ID
	// never changes.
	Local func() Identity

	// Resolve lists the addresses where a member may be, the likeliest first;
	// asked at each dial, which tries them all. Nil means that the id is the
	// address.
	Resolve func(ctx context.Context, id string) ([]string, error)

	// Met is called after each handshake that both ends have accepted. dialed
	// says that this member has opened the connection. It must not block.
	Met func(remote Identity, dialed bool)

	// IsMember reports whether a peer has proven to be the member whose id it
	// has. Of any other the Net keeps no address, no offer, and no connection for
	// long. It must not block. Nil means always.
	IsMember func(remote Identity) bool

	// Admit decides on each connection, dialled or accepted, once the other end
	// has said who it is. An error refuses the connection: its text goes to the
	// other end as a RefusedError, and a local dialler gets the
	// error wrapped. Nil admits all. Two different clusters, both known, never
	// talk, whatever Admit says.
	Admit func(remote Identity) error

	// CheckPeer is called in addition to Admit for a peer that this member has
	// dialled by id. It returns an error, which refuses the connection, if the peer
	// has that id but not the member's data directory. Ask calls it again before it
	// returns a response. Nil admits all.
	CheckPeer func(remote Identity) error

	// Causes lists the errors of Admit that the peer can match, and not only
	// read. There are at most 254. Their indexes are sent on the wire, so they
	// never change.
	Causes []error

	// AdmitRaft decides on each request for raft; rpc is a pointer to one of
	// raft's five request types. An error is the answer, and raft does not
	// see the request. Nil admits all.
	AdmitRaft func(remote Identity, rpc any) error

	// Handle answers calls. Each connection has its own goroutine. The context
	// ends when the connection breaks or the Net closes, and Handle must then
	// return. It may keep req. A request may arrive twice: see Call.
	Handle func(ctx context.Context, from Identity, kind byte, req []byte) []byte

	// ConnLost is called when a peer has broken the last raft connection that its
	// incarnation had opened to this member: it crashed, closed, or was reset.
	// It is not called for connections that this end closed. It must not block.
	ConnLost func(id string, incarnation uint64)

	// Applied returns the last applied index. The Net does not install a
	// snapshot that ends at or before it. Nil means 0.
	Applied func() uint64

	// Oldest returns the oldest entry that raft can read, if a snapshot has
	// replaced those before it, and else zeros. Nil means zeros.
	Oldest func() (index, term uint64)

	// Leads reports whether this member is id's leader in term. While it is, a
	// failed AppendEntries or snapshot returns only once id is reachable again;
	// a failed heartbeat returns at once. It must not block. Nil means never.
	Leads func(id string, term uint64) bool

	// Regressed is called on the leader when a follower's log ends before a
	// committed entry that the same data directory had acknowledged: it was restored
	// from an old copy, or its disk has lost writes. It is called once for each
	// loss, before raft sees the response. It must not block.
	Regressed func(id string, incarnation uint64)

	// Stored is called on the leader when a follower has stored entries up to
	// index, before raft sees the response. It returns when raft may count the
	// acknowledgement, or an error if raft must not. Nil means that it always
	// may.
	Stored func(id raft.ServerID, term, index uint64) error

	// Flushed returns once this member's log is on disk up to index, or an
	// error if it cannot be. The Net acknowledges no entry to a leader before
	// that. It must return when ctx is canceled, so that a slow disk does not hide
	// that the leader's connection has broken. Nil means that it always is.
	Flushed func(ctx context.Context, index uint64) error

	// Refused is called each time the peer at addr refuses a connection. It must not
	// block.
	Refused func(remote Identity, addr string, err *RefusedError)

	// Logger receives what went wrong, at most once in 10 s per member. Nil
	// discards it.
	Logger *slog.Logger

	// CallTimeout is how long a raft RPC may take, not counting the time in
	// which a large one visibly moves on. Heartbeats, votes and commit notices
	// have a quarter of it, because a later response is useless. TimeoutNow has
	// a tenth. Zero means 10 s.
	CallTimeout time.Duration

	// HeartbeatEvery is the time between two heartbeats to a member. One that is up
	// to date gets no other request in between. With 0, it gets all that raft sends.
	HeartbeatEvery time.Duration

	// Urgent lists the kinds of calls that are first to get a connection. When a burst
	// begins, calls overlap, and each new connection takes seconds.
	Urgent []byte

	// Load stretches the timeouts of raft's RPCs and of handshakes. It may be nil.
	Load *load.Meter

	// MaxFrame is the size of the largest request and response of a call,
	// in bytes. Zero means 4 MiB. Raft's RPCs have limits of their own: 64 MiB
	// for AppendEntries, which are cut at 8 MiB where more than one entry is
	// sent, none for the contents of a snapshot.
	MaxFrame int

	// Stalled reports that the disk has failed, or has hung for too long to wait
	// for it. Meanwhile the Net sends no AppendEntries or snapshot, neither
	// requests nor grants votes, and rejects TimeoutNow, so that the others elect
	// a member that can write. Nil means never.
	Stalled func() bool

	// Writing reports that a write to the disk is under way, which raft may be
	// waiting for. Nil means never.
	Writing func() bool

	// Electing reports that an election waits for a slow disk. Meanwhile the Net
	// grants no pre-vote, which would begin another. Nil means never.
	Electing func() bool
}

// Net is a member's end of the network.
type Net struct {
	cfg      Config // with defaults, never changed
	log      peerLog
	refusals atomic.Int64 // see Refusals
	inbox    *inbox
	ctx      context.Context // ends at Close
	cancel   context.CancelFunc
	done     chan struct{} // closed when Close has finished
	wg       sync.WaitGroup

	acceptDone chan struct{} // closed when accept has returned
	neverOpen  atomic.Bool   // see NeverOpen

	sentTerm atomic.Uint64 // newest term an AppendEntries was sent in

	mu          sync.Mutex // guards the fields below; never held during I/O or a callback
	closed      bool
	connections map[*connection]struct{} // all open ones
	peers       map[string]*peer         // the members that we have called
	inbound     int                      // accepted connections
	opening     int                      // of those, in handshake
	perPeer     map[string]int           // of those past it, by claimed id
	raftIn      map[peerIncarnation]int  // of those, for raft
	routes      map[string]route         // by id
	offers      map[string][]*offer      // connections that members have offered, by id
	polled      map[string]pollConn      // idle connections of Poll, by address
	arrivals    map[string]arrivals      // by the id of a member that has a connection open to this one
	leader      peerIncarnation          // the latest leader
	ledTerm     uint64                   // in which term
	heard       time.Time                // when its last request arrived
}

// peerIncarnation is one incarnation of a member.
type peerIncarnation struct {
	id          string
	incarnation uint64
}

// New starts to accept connections.
func New(cfg Config) *Net {
	if cfg.Local == nil {
		cfg.Local = func() Identity { return Identity{} }
	}
	if cfg.Resolve == nil {
		cfg.Resolve = func(_ context.Context, id string) ([]string, error) { return []string{id}, nil }
	}
	if cfg.Met == nil {
		cfg.Met = func(Identity, bool) {}
	}
	if cfg.IsMember == nil {
		cfg.IsMember = func(Identity) bool { return true }
	}
	if cfg.Admit == nil {
		cfg.Admit = func(Identity) error { return nil }
	}
	if cfg.CheckPeer == nil {
		cfg.CheckPeer = func(Identity) error { return nil }
	}
	if cfg.AdmitRaft == nil {
		cfg.AdmitRaft = func(Identity, any) error { return nil }
	}
	if cfg.ConnLost == nil {
		cfg.ConnLost = func(string, uint64) {}
	}
	if cfg.Applied == nil {
		cfg.Applied = func() uint64 { return 0 }
	}
	if cfg.Oldest == nil {
		cfg.Oldest = func() (_, _ uint64) { return 0, 0 }
	}
	if cfg.Regressed == nil {
		cfg.Regressed = func(string, uint64) {}
	}
	if cfg.Leads == nil {
		cfg.Leads = func(string, uint64) bool { return false }
	}
	if cfg.Flushed == nil {
		cfg.Flushed = func(context.Context, uint64) error { return nil }
	}
	if cfg.Refused == nil {
		cfg.Refused = func(Identity, string, *RefusedError) {}
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.CallTimeout <= 0 {
		cfg.CallTimeout = defaultCallTimeout
	}
	if cfg.MaxFrame <= 0 {
		cfg.MaxFrame = defaultMaxFrame
	}
	if cfg.Stalled == nil {
		cfg.Stalled = func() bool { return false }
	}
	if cfg.Writing == nil {
		cfg.Writing = func() bool { return false }
	}
	if cfg.Electing == nil {
		cfg.Electing = func() bool { return false }
	}
	n := &Net{
		cfg:         cfg,
		log:         peerLog{log: cfg.Logger, entries: make(map[logKey]*peerLogEntry)},
		done:        make(chan struct{}),
		acceptDone:  make(chan struct{}),
		connections: make(map[*connection]struct{}),
		peers:       make(map[string]*peer),
		perPeer:     make(map[string]int),
		arrivals:    make(map[string]arrivals),
		raftIn:      make(map[peerIncarnation]int),
		routes:      make(map[string]route),
		offers:      make(map[string][]*offer),
		polled:      make(map[string]pollConn),
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.inbox = newInbox(n.ctx, cfg, n.spawn)
	if cfg.Transport != nil {
		if t, ok := cfg.Transport.(interface{ OnFailedHandshake(func(string, error)) }); ok {
			t.OnFailedHandshake(func(addr string, err error) { n.logDistrust(addr, true, err) })
		}
		if t, ok := cfg.Transport.(interface {
			StretchHandshakes(func(time.Duration) time.Duration)
		}); ok {
			t.StretchHandshakes(cfg.Load.Stretch)
		}
		go n.accept()
		n.spawn(n.prune)
	}
	return n
}

// Close closes the transport and every connection, and waits for every goroutine
// of the Net, those in Handle included. So Handle must not call it. It may be
// called any number of times, before raft is shut down or after.
func (n *Net) Close() error {
	n.mu.Lock()
	first := !n.closed
	n.closed = true
	open := make([]*connection, 0, len(n.connections))
	for cn := range n.connections {
		open = append(open, cn)
	}
	n.mu.Unlock()
	if !first {
		<-n.done
		return nil
	}
	n.cancel()
	var err error
	if n.cfg.Transport != nil {
		err = n.closeTransport(open)
	}
	for _, cn := range open {
		cn.close()
	}
	n.wg.Wait()
	close(n.done)
	return err
}

// closeTransport closes the transport and open, and waits for accept, but not beyond closeTimeout.
func (n *Net) closeTransport(open []*connection) error {
	closed := make(chan error, 1)
	go func() {
		err := n.cfg.Transport.Close()
		for _, cn := range open {
			cn.close()
		}
		for _, cn := range open {
			socket.AwaitClosed(cn.conn)
		}
		<-n.acceptDone
		closed <- err
	}()
	select {
	case err := <-closed:
		return err
	case <-time.After(closeTimeout):
		n.cfg.Logger.Warn("the transport or a connection does not close: the member stops without waiting")
		return context.DeadlineExceeded
	}
}

// Call asks a member and returns its answer. The context alone bounds the
// call; a call given up costs the connection it is on. At most 16 calls to a member
// are under way at a time, others wait.
//
// If an idle connection turns out to be broken before the first byte of the
// answer, because the other end restarted, say, the call is made once more on
// a fresh connection. The first request may have been handled nevertheless.
// Requests must be such that doing them twice is doing them once.
//
// Kinds of 0xEF and above are reserved.
func (n *Net) Call(ctx context.Context, id string, kind byte, req []byte) ([]byte, error) {
	resp, _, err := n.Ask(ctx, id, kind, req)
	return resp, err
}

// Ask is Call, and also returns who has responded, as of the connection's handshake.
func (n *Net) Ask(ctx context.Context, id string, kind byte, req []byte) ([]byte, Identity, error) {
	if err := n.checkRequest(kind, req); err != nil {
		return nil, Identity{}, err
	}
	calls := &n.peer(id).calls
	resp, from, err := n.do(ctx, calls, nil, 0, kind, req, n.cfg.MaxFrame)
	if err == nil { // The connection may be older than what this member knows of that one.
		if err = n.cfg.CheckPeer(from); err != nil {
			calls.flush()
		}
	}
	if err != nil {
		return nil, from, fmt.Errorf("raftnet: call %q: %w", id, err)
	}
	return resp, from, nil
}

// CallAddr calls the member at addr, on a connection of its own, and also
// returns its identity. The identity is known as soon as the other end has
// announced it, even when it then refused the connection.
func (n *Net) CallAddr(ctx context.Context, addr string, kind byte, req []byte) ([]byte, Identity, error) {
	if err := n.checkRequest(kind, req); err != nil {
		return nil, Identity{}, err
	}
	cn, remote, err := n.open(ctx, classCalls, "", target{addr: addr})
	if err != nil {
		return nil, remote, fmt.Errorf("raftnet: call %s: %w", addr, err)
	}
	defer n.drop(cn)
	resp, err := cn.call(ctx, 0, kind, req, n.cfg.MaxFrame, false)
	if err != nil {
		return nil, remote, fmt.Errorf("raftnet: call %s: %w", addr, n.preferCause(ctx, err))
	}
	return resp, remote, nil
}

// Probe opens a connection to a member and closes it again, to learn whether it
// is there and in which incarnation. As with CallAddr, the identity is valid
// when the other end refused. The error matches syscall.ECONNREFUSED when
// nothing listens where the member was last.
func (n *Net) Probe(ctx context.Context, id string) (Identity, error) {
	var at target
	if r := n.route(id); r.dialed {
		at = r.target
	}
	cn, remote, err := n.open(ctx, classCalls, id, at)
	if err != nil {
		return remote, fmt.Errorf("raftnet: probe %q: %w", id, err)
	}
	n.drop(cn)
	return remote, nil
}

func (n *Net) checkRequest(kind byte, req []byte) error {
	if kind >= kindOffer {
		return fmt.Errorf("raftnet: call kind %#x is reserved", kind)
	}
	if len(req) > n.cfg.MaxFrame {
		return fmt.Errorf("%w: request of %d bytes", ErrTooLarge, len(req))
	}
	return nil
}

// do makes a call on a pooled connection, and also returns the responder's
// identity. A timeout above zero bounds each period without progress; otherwise
// ctx is the only bound. If cn is not nil, the request was already written to
// it.
func (n *Net) do(
	ctx context.Context, p *pool, cn *connection, timeout time.Duration, kind byte, req []byte, limit int,
) (resp []byte, _ Identity, err error) {
	for again := false; ; again = true {
		written := cn != nil
		if !written {
			if cn, err = p.get(ctx, timeout, slices.Contains(n.cfg.Urgent, kind)); err != nil {
				return nil, Identity{}, n.preferCause(ctx, err)
			}
		}
		reused := cn.wasIdle || cn.answered
		resp, err = cn.call(ctx, timeout, kind, req, limit, written)
		if err == nil || isRemoteError(err) {
			from := cn.remote
			p.put(cn)
			return resp, from, err
		}
		heard := cn.responseBegun
		p.discard(cn)
		if timedOut(err) && ctx.Err() == nil {
			p.flush() // if one connection is stuck, the idle ones may be too
		}
		broken := !timedOut(err) && ctx.Err() == nil && n.ctx.Err() == nil
		if broken {
			p.breaks.add()
		}
		if again || heard || !reused || !broken {
			return nil, Identity{}, n.preferCause(ctx, err)
		}
		p.flush() // the other idle connections are as old, and probably broken too
		cn = nil
	}
}

// preferCause returns ErrClosed or ctx's error in place of err, if that is what
// broke the connection.
func (n *Net) preferCause(ctx context.Context, err error) error {
	switch {
	case n.ctx.Err() != nil:
		return ErrClosed
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return err
}

// isRemoteError reports whether err is the peer's response, and not a failure
// to get one.
func isRemoteError(err error) bool {
	var remote *RemoteError
	return errors.As(err, &remote)
}

// A peer is a member as seen by its caller.
type peer struct {
	id        string
	calls     pool
	raft      pool
	progress  progress
	breaks    breaks
	cuts      cuts
	offered   atomic.Int32 // connections that this member is offering to it
	forgotten atomic.Bool  // see Forget
}

// Forget drops a member that has left, with its connections. Its late responses do
// not count for a new member with the same id.
func (n *Net) Forget(id string) {
	n.mu.Lock()
	p := n.peers[id]
	delete(n.peers, id)
	n.mu.Unlock()
	if p != nil {
		p.forgotten.Store(true)
		n.spawn(func() { // closing a connection may block
			p.calls.retire()
			p.raft.retire()
		})
	}
}

// errReplaced is what raft gets instead of a response from a data directory that is no
// longer the member's.
var errReplaced = errors.New("raftnet: this member was replaced by one with another data directory")

// checkStorage checks that a response came from the data directory that raft means.
// Raft's address for a member is its storage id, or its member id if the
// storage id is unknown.
func (p *peer) checkStorage(addr raft.ServerAddress, from Identity) error {
	if p.forgotten.Load() || string(addr) != p.id && string(addr) != from.Storage {
		p.raft.flush()
		return errReplaced
	}
	return nil
}

// peer returns the record of a member, made at the first call to it.
func (n *Net) peer(id string) *peer {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peers[id]
	if p == nil {
		p = &peer{id: id, progress: progress{load: n.cfg.Load}}
		p.calls = pool{net: n, id: id, class: classCalls, breaks: &p.breaks}
		p.raft = pool{net: n, id: id, class: classRaft, breaks: &p.breaks}
		n.peers[id] = p
	}
	return p
}

// spawn runs f on a goroutine that Close waits for. It reports false, and does
// not run f, once the Net is closed.
func (n *Net) spawn(f func()) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return false
	}
	n.wg.Go(f)
	return true
}

// track makes Close close cn. It reports false once the Net is closed.
func (n *Net) track(cn *connection) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return false
	}
	n.connections[cn] = struct{}{}
	return true
}

// drop closes cn.
func (n *Net) drop(cn *connection) {
	n.mu.Lock()
	delete(n.connections, cn)
	n.mu.Unlock()
	cn.close()
}
