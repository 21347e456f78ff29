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
	"github.com/zk/zk/internal/util/logging"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/zkproto"
)

// ClientConfig configures a client for [Open] or [Dial]: which servers it
// connects to, and with which credentials. Only Servers is required. Some
// fields apply to just one of the two functions, and [Open] lists the fields
// that it accepts.
type ClientConfig struct {
	// Servers lists the "host:port" addresses of the members that serve
	// clients. The client tries them in random order. It is connected to one
	// server at a time, and moves to the next if the connection breaks.
	Servers []string

	// Discover looks up the servers' addresses, as an alternative to listing
	// them in Servers. Only Open supports it. Each address that it finds must
	// include the members' client port. For example, use
	// discover.Names("app:2181") if the members serve clients on port 2181.
	//
	// The client repeats the lookup whenever it has tried all of the addresses.
	// While the lookup fails, the client keeps using the addresses that it
	// found earlier.
	Discover zk.Discovery

	// ServersOnly makes the client connect only to the addresses that Servers
	// lists or Discover finds. Set it if the client must connect through a
	// proxy or a tunnel.
	//
	// Members also announce their own addresses to clients. Without
	// ServersOnly, a client created with [Open] falls back to the announced
	// addresses if all of the configured ones fail. A client created with
	// [Dial] never uses announced addresses.
	ServersOnly bool

	// Timeout is the session timeout that the client requests, at least a
	// millisecond. The default is 10 s for Dial, and the member's default for
	// Open.
	//
	// The server may adjust the timeout to fit its limits. In that case the
	// client logs a warning to Logger, and [Client.Timeout] returns the
	// adjusted value.
	Timeout time.Duration

	// Chroot makes the client see one subtree as the whole tree. The client
	// adds Chroot to the front of every path that it sends, and removes it from
	// every path that it receives. If Chroot is empty, paths are not changed.
	Chroot string

	// Auth lists the client's credentials, which it sends on every connection
	// before any other request. Dial waits until the server has accepted them.
	//
	// For the schemes digest and sasl, a credential has the form
	// "user:password". The scheme sasl logs in with DIGEST-MD5, and at most one
	// entry may use it.
	Auth []zk.Auth

	// GetAuth is an alternative to Auth for credentials that change over time.
	// Only Open supports it. The client calls GetAuth before it makes each
	// connection, possibly from several goroutines at the same time. GetAuth
	// must return when ctx is canceled. If GetAuth fails, sessions that are
	// already open use the credentials from its last successful call.
	GetAuth func(ctx context.Context) ([]zk.Auth, error)

	// ReadOnly allows the client to connect to a server that has lost its
	// quorum and serves only reads. While it is connected to such a server, the
	// client searches in the background for a server that also serves writes,
	// and moves there when it finds one.
	ReadOnly bool

	// Legacy restricts the client to the requests that ZooKeeper supported
	// before version 3.5. Set it if the servers are that old, or behave
	// similarly, because they close the connection when they receive a request
	// that they do not know. Legacy has two effects:
	//
	//   - The Children method and all create operations, including those in
	//     transactions, return a zero Stat. They use older requests (opcodes 1
	//     and 8) whose replies have no Stat.
	//   - Newer features fail with ErrUnimplemented, without a request being
	//     sent. These are containers, TTLs, persistent watches, MultiRead,
	//     Ephemerals, Descendants, Identities, CheckWatches, RemoveWatches and
	//     Reconfig.
	Legacy bool

	// Session, Password and LastZxid let Dial take over an existing session
	// from a previous Client (see [Client.Detach]). Set them to the results of
	// that Client's methods ID, Password and LastZxid. The new client skips
	// servers that have not yet applied the write with the zxid LastZxid. If
	// Session is 0, Dial opens a new session.
	Session  zk.SessionID
	Password []byte
	LastZxid zk.Zxid

	// TLS, if not nil, makes the client connect over TLS.
	//
	// If TLS.ServerName is empty, the client checks that a server's certificate
	// is valid for the host in the address that it dialed. If the address came
	// from resolving a name with discover.Names, a certificate for that name is
	// accepted too. If the client dialed an address that a member had announced
	// (see ServersOnly), it accepts a certificate for any name that you listed
	// in Servers or passed to discover.Names.
	TLS *tls.Config

	// Dial opens a connection to a server. It must return early if ctx is done.
	//
	// If Dial is nil, the client uses TCP. It then remembers the IP addresses
	// to which each server's host name has resolved. If a later DNS lookup
	// fails, the client dials the remembered addresses.
	Dial func(ctx context.Context, addr string) (net.Conn, error)

	// MaxFrame is the maximum size of a request, in bytes. The client fails a
	// larger request with ErrTooLarge instead of sending it, because a server
	// would close the connection without giving a reason. The default is
	// 1,048,575, which is ZooKeeper's own limit.
	MaxFrame int

	// MaxReply is the maximum size of a reply, in bytes. The client closes the
	// connection if a server sends a larger reply. The default is 64 MiB.
	MaxReply int

	// MaxOutstanding limits the number of requests that are in flight at the
	// same time, and MaxOutstandingBytes limits their total size. A call that
	// would exceed either limit blocks until earlier requests have completed.
	// The defaults are 1024 requests and 16 MiB.
	MaxOutstanding      int
	MaxOutstandingBytes int

	// WatchBuffer is the number of unread events that each persistent watch
	// (see [Client.Watch]) can buffer. The buffer takes 40 bytes for each
	// event. The default is 128, and the maximum is 2^20.
	WatchBuffer int

	// Logger receives a Debug record whenever a connection is made or lost, and
	// a warning if the server has adjusted the session timeout.
	//
	// If Logger is nil, a client created with [Dial] logs nothing, whereas a
	// client created with [Open] logs warnings to slog.Default. Recipes that
	// use a client from Open log their warnings there too.
	Logger *slog.Logger
}

// LogValue implements [slog.LogValuer], so that a ClientConfig can be logged
// without revealing secrets. It returns the fields that are set, but hides the
// values of Auth and Password. For an interface, a pointer or a function, it
// shows only the type.
func (cfg ClientConfig) LogValue() slog.Value { return logging.Config(cfg, "Auth", "Password") }

// Format implements [fmt.Formatter], so that a ClientConfig can be printed
// safely. Whatever the verb, it prints what [ClientConfig.LogValue] returns.
func (cfg ClientConfig) Format(f fmt.State, _ rune) { fmt.Fprint(f, cfg.LogValue()) }

// Client is a session that uses ZooKeeper's own protocol, so it works with both
// Apache ZooKeeper and this package's [Server]. Create a Client with [Dial],
// because the zero value is not usable:
//
//	c, err := wire.Dial(ctx, wire.ClientConfig{Servers: []string{"127.0.0.1:2181"}})
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//	data, stat, err := c.Get(ctx, "/app/config")
//
// As far as the protocol allows, a Client has the same methods as [zk.Session],
// with the same result types and error codes. See zk.Session for the details of
// each operation. The main difference is that a Client can lose its connection.
//
// A Client is safe for concurrent use. Concurrent requests are pipelined on one
// connection, so a request is sent without waiting for the replies to earlier
// requests.
//
// # Losing the connection
//
// The connection can break at any time. The client then connects to another
// server, sets its watches again and continues with the same session. A broken
// connection affects calls as follows:
//
//   - A call that is made while there is no connection waits for the next
//     connection.
//   - A read that was in flight is retried.
//   - A write that was in flight fails with ErrUnavailable, and the error has
//     MaybeApplied set because the outcome is unknown.
//
// A call also fails with ErrUnavailable if its context is done while the
// request is in flight. For a write, that error has MaybeApplied set too.
//
// While it has no connection, the client is in StateSuspended. In that state it
// receives no watch events, and its session may expire.
type Client struct {
	cfg     ClientConfig
	chroot  string // "" or a path such as "/a/b"
	log     *slog.Logger
	ctx     context.Context // canceled when the client shuts down
	cancel  context.CancelFunc
	over    chan struct{} // closed when the session has ended for this client
	stopped chan struct{} // closed when the client's last goroutine has returned

	login atomic.Pointer[saslLogin] // nil if the client has no SASL credentials

	mu        sync.Mutex // guards everything below
	state     zk.State
	changed   chan struct{} // closed and replaced whenever state or conn changes
	err       error         // why the session has ended, as Err reports it
	why       error         // the underlying cause of err, or nil if there is nothing to add
	closing   bool
	conn      *clientConn // nil while disconnected
	id        zk.SessionID
	password  []byte
	timeout   time.Duration
	seen      zk.Zxid   // the highest zxid in a reply
	notified  zk.Zxid   // the highest zxid in an event
	failure   error     // why the last connection broke, or the last dial failed
	permanent error     // the latest permanentError since the last successful connection
	wasRW     bool      // the session is known to the ensemble, not only to a read-only server
	xid       int32     // the sequence number of the last request
	auth      []zk.Auth // the identities to send on each connection
	window    clientWindow
	watches   clientWatches

	// Only the goroutine that executes Client.run uses the fields below.
	warned time.Duration // the server-adjusted timeout that the client last warned about

	// strays is the set of servers that, since the last successful connection,
	// have rejected the session as belonging to another history (see disowned).
	strays map[string]bool
}

const (
	defaultClientTimeout = 10 * time.Second
	maxWatchBuffer       = 1 << 20
)

// Dial connects to one of cfg.Servers with ZooKeeper's own protocol, and opens
// a new session, or takes over cfg.Session if that is set. It blocks until the
// session is established. ctx applies only to this call, and does not limit the
// lifetime of the Client.
//
// Dial can fail with:
//
//   - [zk.ErrBadArguments] if cfg is invalid or ctx is nil.
//   - [zk.ErrUnavailable] if ctx is done first. Dial also returns this error,
//     without waiting for ctx, if every server's TLS handshake fails for a
//     permanent reason such as an expired certificate.
//   - [zk.ErrSessionExpired] if the session in cfg.Session has ended, or
//     cfg.Password is wrong.
//   - [zk.ErrAuthFailed] if the server rejects one of the credentials in
//     cfg.Auth.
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

// newClient validates cfg, fills in its defaults and returns a Client that is
// not yet connected.
func newClient(cfg ClientConfig) (*Client, error) {
	if cfg.Discover != nil || cfg.GetAuth != nil {
		return nil, errors.New("only Open takes Discover and GetAuth")
	}
	if len(cfg.Servers) == 0 {
		return nil, errors.New("no servers")
	}
	servers := slices.Clone(cfg.Servers) // the dialer needs its own copy, because cfg.Servers is rotated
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

// ID returns the session's ID. The ID stays the same, with one exception. A
// session that was opened on a read-only server (see ClientConfig.ReadOnly) is
// unknown to the rest of the ensemble. When the client later replaces it with a
// regular session, the ID changes.
func (c *Client) ID() zk.SessionID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.id
}

// Password returns the session's password. Another Client needs the password
// and the session's ID to take over the session (see [Client.Detach]).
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

// LastZxid returns the highest zxid that the client has received in a reply.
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

// State returns the state of the session. It is StateActive while the client is
// connected, and StateSuspended while it is not. Once the session has ended for
// this client, the state is permanently StateExpired or StateClosed.
func (c *Client) State() zk.State {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

// States returns an iterator that yields the session's current state, and then
// each new state. A slow consumer skips intermediate states and gets only the
// newest. The iteration ends after it has yielded StateExpired or StateClosed.
// If ctx is done first, the iterator yields the context's error and ends.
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

// Done returns a channel that is closed when the session has ended for this
// client, because the session has expired or because the client was closed or
// detached.
func (c *Client) Done() <-chan struct{} { return c.over }

// Err returns nil as long as the session may still be alive. After the session
// has ended for this client, Err returns [zk.ErrSessionExpired],
// [zk.ErrAuthFailed] or [zk.ErrClosed].
//
// A server rejects a client that has seen writes that the server's ensemble
// does not have. Either the client's session belongs to another ensemble, or
// the writes were lost, for example in a rollback. After the server has
// rejected the client for a whole session timeout, it reports the mismatch to
// the client. Once most of the servers have done so, the client treats its
// session as expired, and its calls fail with errors that also match
// [zk.ErrOtherHistory].
func (c *Client) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state == zk.StateExpired { // Return the bare code, because programs may compare it with ==.
		return zk.ErrSessionExpired
	}
	return c.err
}

// Close ends the session. Requests that are in flight get their replies first.
// By the time Close returns, the session's ephemeral znodes have been deleted
// and its watches have been closed.
//
// Close waits up to one session timeout for the server to confirm that the
// session is closed. If the client is disconnected, Close does not wait.
// Without a confirmation, Close returns ErrUnavailable, and the session may
// stay alive until it expires.
//
// It is safe to call Close more than once. If the session has already ended for
// this client, Close returns nil.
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

// Detach shuts the client down without closing its session. The session stays
// alive until its timeout, and in the meantime another Client can take it over.
// To take it over, call [Dial] with the ClientConfig fields Session, Password
// and LastZxid set to the results of this client's methods ID, Password and
// LastZxid.
//
// Requests that are in flight when Detach is called fail with an unknown
// outcome.
func (c *Client) Detach() {
	c.finish(zk.StateClosed, zk.ErrClosed, nil)
	<-c.stopped
}

// finish shuts the client down permanently, leaving it in the state s. It
// records err as the error that ended the session, and the last argument as the
// cause of that error. Only the first call has an effect.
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
		conn.nc.Close() // Close without c.mu held, because TLS writes an alert and may block.
	}
}

// broadcast wakes the goroutines that are waiting for the client's state or
// connection to change. c.mu must be held.
func (c *Client) broadcast() {
	close(c.changed)
	c.changed = make(chan struct{})
}
