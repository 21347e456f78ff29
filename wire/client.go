// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkproto"
)

// ClientConfig says where Open or Dial connects, and as whom. It only needs Servers.
type ClientConfig struct {
	// Servers are the addresses of members that serve the protocol, as
	// "host:port". The client is connected to one of them, and goes to the next
	// when the connection breaks. It tries them in a random order.
	Servers []string

	// Discover finds the servers in place of Servers, for Open only. It is asked
	// again whenever the client has tried them all. Its addresses are those of the
	// Servers' port, such as discover.Names("app:2181"). While a lookup fails,
	// the client keeps the addresses that it had.
	Discover zk.Discovery

	// ServersOnly keeps Open to the addresses of Servers or Discover, as Dial always
	// is. Otherwise, when they all fail, it also tries those that the members have
	// announced. Set it if the client must go through a proxy or a tunnel.
	ServersOnly bool

	// Timeout is the session timeout to ask for, at least a millisecond. The
	// server may change it to fit its limits. Client.Timeout then returns the new
	// one, and Logger gets a warning. Default 10 s.
	Timeout time.Duration

	// Chroot is added in front of every path that is sent, and removed from every
	// path that comes back. "" means none.
	Chroot string

	// Auth are identities, sent on every connection before anything else. The
	// schemes digest and sasl need "user:password". At most one has the scheme
	// sasl, which logs in with DIGEST-MD5. Dial waits until the server has accepted
	// them.
	Auth []zk.Auth

	// GetAuth takes the place of Auth for credentials that change, for Open only.
	// It is called before each connection, also concurrently, and must return when
	// ctx is canceled. If it fails, open sessions use its last result.
	GetAuth func(ctx context.Context) ([]zk.Auth, error)

	// ReadOnly accepts a server that has lost its quorum and only serves reads.
	// The client then looks for a better one in the background, and moves there
	// when it finds one.
	ReadOnly bool

	// Legacy is for servers before ZooKeeper 3.5, and similar ones. They close the
	// connection if a client asks for something that they do not know, so the
	// client then sends only what they know. Creates, also in transactions, and
	// Children use the form whose answer has no Stat (opcodes 1 and 8), so the
	// Stat in their results is zero. Containers, times to live, persistent
	// watches, MultiRead, Ephemerals, Descendants, Identities, CheckWatches,
	// RemoveWatches and Reconfig fail with ErrUnimplemented, and nothing is sent.
	Legacy bool

	// Session and Password take over a session that was opened before, if Session
	// is not 0: see Client.ID, Password and Detach. LastZxid is what its former
	// owner had seen. The client passes over servers that are behind that.
	Session  zk.SessionID
	Password []byte
	LastZxid zk.Zxid

	// TLS makes the client connect over TLS. If ServerName is empty, the server's
	// certificate must be for the host of its address, or for the name of
	// discover.Names that led there. At an address that the members have announced,
	// any name in Servers or discover.Names will do.
	TLS *tls.Config

	// Dial opens the connections, and returns early when ctx ends. Nil means TCP.
	// The client then remembers the IP addresses of its servers' host names, and
	// dials those while the DNS fails.
	Dial func(ctx context.Context, addr string) (net.Conn, error)

	// MaxFrame is the longest request in bytes. A longer one fails with
	// ErrTooLarge, because a server would close the connection without a word.
	// Default 1,048,575, which is ZooKeeper's own limit.
	MaxFrame int

	// MaxReply is the longest reply in bytes; a longer one ends the connection. Default 64 MiB.
	MaxReply int

	// MaxOutstanding is how many requests may be under way at the same time, and
	// MaxOutstandingBytes how many bytes they may have together. Further callers
	// wait. Defaults 1024 and 16 MiB.
	MaxOutstanding      int
	MaxOutstandingBytes int

	// WatchBuffer is how many unread events a persistent watch has room for, 40
	// bytes each. Default 128, at most 2^20.
	WatchBuffer int

	// Logger gets connections made and lost, at level Debug, and a warning if the
	// server has changed the session timeout. If it is nil, Dial drops both. Open
	// then sends warnings to slog.Default, those of recipes too.
	Logger *slog.Logger
}

// LogValue gives log/slog the fields that are set. It hides Auth and Password, and
// shows only the type of an interface, a pointer or a function.
func (cfg ClientConfig) LogValue() slog.Value { return logging.Config(cfg, "Auth", "Password") }

// Client is a session with a ZooKeeper server, or with an ensemble of this
// package's Servers. As far as the protocol allows, it has the methods of
// zk.Session, which return the same types and codes. Read about them there
// first. These are the differences:
//
// A connection can break at any time. The client then connects to another
// server, sets its watches again, and goes on with the same session. Calls that
// are made meanwhile wait. A read that was under way is repeated. A write that
// was under way fails with ErrUnavailable and MaybeApplied, because its outcome
// is unknown. So does a call whose context ends while it is under way.
//
// StateSuspended means that there is no connection. The session may expire, and
// the client hears of no changes.
//
// Use Dial to make a Client; the zero value does not work. A Client is safe for
// concurrent use. Its requests share the connection, and do not wait for each
// other's answers.
type Client struct {
	cfg     ClientConfig
	chroot  string // "" or "/a/b"
	log     *slog.Logger
	ctx     context.Context // ends with the client
	cancel  context.CancelFunc
	over    chan struct{} // closed when the session has ended for this client
	stopped chan struct{} // closed when the client's last goroutine has returned

	login atomic.Pointer[saslLogin] // nil without an identity of the scheme sasl

	mu        sync.Mutex // guards everything below
	state     zk.State
	changed   chan struct{} // closed, and replaced, when state or conn change
	err       error         // why the session has ended, as Err reports it
	why       error         // the cause of err, or nil if err says enough
	closing   bool
	conn      *clientConn // nil while there is none
	id        zk.SessionID
	password  []byte
	timeout   time.Duration
	seen      zk.Zxid   // the highest zxid in a reply
	notified  zk.Zxid   // the highest zxid in an event
	failure   error     // why the last connection or attempt failed
	permanent error     // the last permanentError since there was a connection
	wasRW     bool      // the ensemble knows the session, and not just a read-only server
	xid       int32     // the number of the last request
	auth      []zk.Auth // the identities to send on each connection
	window    clientWindow
	watches   clientWatches

	// Only the goroutine of run uses these.
	warned time.Duration   // the last changed timeout that was logged
	strays map[string]bool // servers that have denied the session's history since the last connection
}

const (
	defaultClientTimeout = 10 * time.Second
	maxWatchBuffer       = 1 << 20
)

// Dial opens a session, or takes over the one that cfg names, and returns once
// it is established. ctx limits only Dial. Errors: ErrBadArguments;
// ErrUnavailable if ctx ends first, or at once if TLS fails with every server
// for a reason that will not pass, such as an expired certificate;
// ErrSessionExpired if cfg.Session is over, or its password is wrong;
// ErrAuthFailed if an identity is refused.
func Dial(ctx context.Context, cfg ClientConfig) (*Client, error) {
	if ctx == nil {
		return nil, &zk.Error{Op: "dial", Code: zk.ErrBadArguments, Err: errNilContext}
	}
	c, err := newClient(cfg)
	if err != nil {
		return nil, &zk.Error{Op: "dial", Code: zk.ErrBadArguments, Err: err}
	}
	go c.run()
	for {
		c.mu.Lock()
		state, changed, failed, why := c.state, c.changed, c.err, c.why
		known := c.conn != nil && c.conn.unanswered == 0
		c.mu.Unlock()
		switch {
		case state == zk.StateActive && known:
			return c, nil
		case state > zk.StateSuspended:
			<-c.stopped
			return nil, &zk.Error{Op: "dial", Code: clientCode(failed), Err: why}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			why := wait.Cause(ctx)
			if last := c.lastFailure(); last != nil {
				why = fmt.Errorf("%w; %w", why, last)
			}
			c.Detach()
			return nil, &zk.Error{Op: "dial", Code: zk.ErrUnavailable, Err: why}
		}
	}
}

// newClient checks cfg and fills in its defaults. It does not connect.
func newClient(cfg ClientConfig) (*Client, error) {
	if cfg.Discover != nil || cfg.GetAuth != nil {
		return nil, errors.New("only Open takes Discover and GetAuth")
	}
	if len(cfg.Servers) == 0 {
		return nil, errors.New("no servers")
	}
	servers := slices.Clone(cfg.Servers) // cfg.Servers rotates
	cfg.Servers = slices.Clone(servers)
	rand.Shuffle(len(cfg.Servers), func(i, j int) { cfg.Servers[i], cfg.Servers[j] = cfg.Servers[j], cfg.Servers[i] })
	cfg, err := cfg.withDefaults(func() []string { return servers })
	if err != nil {
		return nil, err
	}
	for _, v := range []*int{
		&cfg.MaxFrame, &cfg.MaxReply, &cfg.MaxOutstanding, &cfg.MaxOutstandingBytes, &cfg.WatchBuffer,
	} {
		if *v < 0 {
			return nil, errors.New("negative limit")
		}
	}
	if cfg.WatchBuffer > maxWatchBuffer {
		return nil, fmt.Errorf("WatchBuffer %d is more than %d", cfg.WatchBuffer, maxWatchBuffer)
	}
	login, auth, err := splitLogin(cfg.Auth)
	if err != nil {
		return nil, err
	}
	if cfg.Timeout == 0 {
		cfg.Timeout = defaultClientTimeout
	}
	orElse(&cfg.MaxFrame, zkproto.MaxFrame)
	orElse(&cfg.MaxReply, 64<<20)
	orElse(&cfg.MaxOutstanding, 1024)
	orElse(&cfg.MaxOutstandingBytes, 16<<20)
	orElse(&cfg.WatchBuffer, 128)
	cfg.Logger = logging.Queued(cfg.Logger, logging.MaxRecords)
	c := &Client{
		cfg: cfg, chroot: cfg.Chroot, log: cfg.Logger,
		over: make(chan struct{}), stopped: make(chan struct{}), changed: make(chan struct{}),
		state: zk.StateSuspended, id: cfg.Session, password: bytes.Clone(cfg.Password), seen: cfg.LastZxid,
		timeout: cfg.Timeout, wasRW: cfg.Session != 0, strays: map[string]bool{},
		window: clientWindow{calls: cfg.MaxOutstanding, bytes: cfg.MaxOutstandingBytes},
	}
	if c.log == nil {
		c.log = slog.New(slog.DiscardHandler)
	}
	c.login.Store(login)
	for _, a := range auth {
		c.auth = append(c.auth, zk.Auth{Scheme: a.Scheme, Cred: bytes.Clone(a.Cred)})
	}
	c.watches.init()
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c, nil
}

// orElse sets *v to def if it is zero.
func orElse(v *int, def int) {
	if *v == 0 {
		*v = def
	}
}

// ID returns the session's id. It changes only if a session with a read-only
// server is replaced by a real one.
func (c *Client) ID() zk.SessionID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.id
}

// Password returns what another Client needs, together with ID, to take over the session.
func (c *Client) Password() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return bytes.Clone(c.password)
}

// Timeout returns the session's timeout, as negotiated on the latest connection.
func (c *Client) Timeout() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.timeout
}

// LastZxid returns the highest zxid that a reply has carried.
func (c *Client) LastZxid() zk.Zxid {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.seen
}

// Server returns the address of the server to which the client is connected, or
// "" if there is none.
func (c *Client) Server() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn == nil {
		return ""
	}
	return c.conn.server
}

// ReadOnly reports whether the client is connected to a server that only serves reads.
func (c *Client) ReadOnly() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.conn != nil && c.conn.readOnly
}

// State returns StateActive while there is a connection, StateSuspended while
// there is none, and in the end StateExpired or StateClosed.
func (c *Client) State() zk.State {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

// States yields the state, and then every change of it. A slow consumer gets
// only the newest. It ends after a final state, or with ctx's error.
func (c *Client) States(ctx context.Context) iter.Seq2[zk.State, error] {
	return func(yield func(zk.State, error) bool) {
		if ctx == nil {
			yield(zk.StateClosed, &zk.Error{Op: "states", Code: zk.ErrBadArguments, Err: errNilContext})
			return
		}
		for last, first := zk.StateClosed, true; ; first = false {
			c.mu.Lock()
			st, changed := c.state, c.changed
			c.mu.Unlock()
			if (first || st != last) && !yield(st, nil) || st > zk.StateSuspended {
				return
			}
			last = st
			select {
			case <-changed:
			case <-ctx.Done():
				yield(st, &zk.Error{Op: "states", Code: zk.ErrUnavailable, Err: wait.Cause(ctx)})
				return
			}
		}
	}
}

// Done is closed when the session has ended for this client: it has expired, or
// was closed or detached.
func (c *Client) Done() <-chan struct{} { return c.over }

// Err returns nil while the session may be alive, then ErrSessionExpired,
// ErrAuthFailed or ErrClosed. The errors of calls also match ErrOtherHistory if
// most servers have said that the session is from another ensemble, or has seen
// writes that were lost. They say so after its timeout.
func (c *Client) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state == zk.StateExpired { // the error has no cause here, because programs may compare it with ==
		return zk.ErrSessionExpired
	}
	return c.err
}

// Close ends the session. Before it returns, its ephemerals are deleted and its
// watches closed. Requests that are under way are answered first. It waits at
// most for the session's timeout. Without a connection it does not wait, and
// the error says that the session lives on until it expires. You may close
// twice.
func (c *Client) Close() error {
	defer logging.Flush(c.log)
	c.mu.Lock()
	if c.state > zk.StateSuspended || c.closing {
		c.mu.Unlock()
		<-c.stopped
		return nil
	}
	c.closing = true
	conn, timeout := c.conn, c.timeout
	call := &clientCall{op: zkproto.OpCloseSession, done: make(chan struct{})}
	if conn != nil {
		conn.add(call, c.nextXid(call.op), noBody)
	}
	c.mu.Unlock()
	err := error(zk.ErrUnavailable)
	if conn != nil {
		late := time.NewTimer(timeout)
		select {
		case <-call.done:
			if err = call.err; err == nil && call.code != 0 {
				err = call.code
			}
		case <-late.C:
		case <-c.over:
		}
		late.Stop()
	}
	c.finish(zk.StateClosed, zk.ErrClosed, nil)
	<-c.stopped
	if err != nil {
		return &zk.Error{Op: "close session", Code: zk.ErrUnavailable, Err: err}
	}
	return nil
}

// Detach lets go of the session without closing it. The session lives on until
// its timeout, and another Client may take it over with ID, Password and
// LastZxid. Requests that are under way fail, and their outcome is unknown.
func (c *Client) Detach() {
	c.finish(zk.StateClosed, zk.ErrClosed, nil)
	<-c.stopped
}

// finish ends the client for good, with the state s. Only the first call has an
// effect.
func (c *Client) finish(s zk.State, err, why error) {
	c.mu.Lock()
	if c.state > zk.StateSuspended {
		c.mu.Unlock()
		return
	}
	c.state, c.err, c.why, c.closing = s, err, why, true
	c.watches.endAll(s, err)
	close(c.over)
	c.broadcast()
	conn := c.conn
	c.mu.Unlock()
	c.cancel()
	if conn != nil {
		conn.nc.Close() // Close runs without the lock, because TLS writes an alert and may block
	}
}

// broadcast wakes the goroutines that wait for a change. c.mu is held.
func (c *Client) broadcast() {
	close(c.changed)
	c.changed = make(chan struct{})
}
