// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/socket"
)

// ErrServerClosed is what Serve returns after Shutdown or Close.
var ErrServerClosed = errors.New("wire: server closed")

// Server lets ZooKeeper's clients use an ensemble through one of its members.
// Set Member, and whatever else you want to change, before the first call of
// Serve, and do not change it afterwards. Its methods are safe for concurrent
// use.
//
// A server tells the ensemble where it listens, so that clients of other
// members find it. If clients reach it at another address, set that with
// zk.Member.SetClientAddr.
type Server struct {
	// Member is the member whose ensemble clients use. Session timeouts are
	// negotiated within its MinTimeout and MaxTimeout. The server does not close
	// it.
	Member *zk.Member

	// Limits limit what clients can cost.
	Limits Limits

	// TLS is the configuration for ServeTLS, and for Serve with OnePort. If it
	// verifies a client's certificate, the client gets an x509 identity: the
	// subject as ZooKeeper writes it. If ACLs of earlier releases or of another
	// Java spell that subject differently, the client gets those identities too.
	TLS *tls.Config

	// OnePort makes Serve accept both TLS and plain connections. It needs TLS.
	OnePort bool

	// SASL has the users who can authenticate with SASL, and says whether
	// clients have to.
	SASL SASL

	// Words are the four-letter words to answer; "*" means all. Default: srvr, and
	// isro with ReadOnly.
	Words []string

	// Version is what the words srvr, stat, envi and mntr show. Tools parse it, so
	// it should start with a version of ZooKeeper, and look like the default,
	// DefaultVersion.
	Version string

	// Tick is ZooKeeper's tickTime, as the word conf shows it; nothing else
	// depends on it. Default 2 s.
	Tick time.Duration

	// LeaderGrace is how long the server keeps connections when the member knows
	// no leader. Most changes of leader take less, and clients do not notice them.
	// After that it closes connections and refuses new ones, until there is a
	// leader again and the member is up to date. Default 2 s; negative means no
	// time at all.
	LeaderGrace time.Duration

	// ReadOnly lets clients that ask for it read what the member has while there is no leader.
	ReadOnly bool

	// Hold, unless it is nil, keeps the server from serving until it is closed.
	// Until then the server turns all clients away, also read-only ones, and answers
	// four-letter words as it does without a leader. Use it while you fill the tree.
	Hold <-chan struct{}

	// LocalSessions makes every new session a local one, which only this member
	// knows. Opening, renewing, expiring and closing it costs the ensemble
	// nothing, but it cannot move to another member. Use it for many clients
	// without ephemerals, which are refused unless UpgradeLocalSessions is set
	// too.
	LocalSessions bool

	// UpgradeLocalSessions makes a local session an ordinary one when it creates
	// its first ephemeral.
	UpgradeLocalSessions bool

	// Reconfig lets clients with the permission to write /zookeeper/config change
	// the ensemble's members.
	Reconfig bool

	// ErrorCodes says which codes ZooKeeper's clients get for a refusal.
	ErrorCodes ErrorCodes

	// Logger gets the log, at most a few lines a second. If it is nil, warnings
	// and errors go to slog.Default, and the rest is dropped.
	Logger *slog.Logger

	// start sets the fields below, once.
	once      sync.Once
	limits    Limits // with the defaults
	log       *slog.Logger
	life      context.Context // ends at Close
	kill      context.CancelFunc
	work      sync.WaitGroup // all goroutines, except those that call Serve
	began     time.Time
	state     serveState
	stats     counters
	clientLog throttledLog
	strangers strangers // clients from another history
	registry  *registry
	monitor   *monitor
}

// start fills in the defaults and begins to follow the member's leader, once.
func (s *Server) start() {
	s.once.Do(func() {
		s.limits = s.Limits.withDefaults()
		s.log = logging.Quiet(s.Logger)
		s.life, s.kill = context.WithCancel(context.Background())
		s.began = time.Now()
		s.stats.reset()
		s.clientLog.log = s.log
		s.registry = newRegistry()
		s.monitor = &monitor{
			member:     s.Member,
			version:    cmp.Or(s.Version, DefaultVersion),
			tick:       cmp.Or(max(s.Tick, 0), 2*time.Second),
			perAddress: s.limits.clients(),
			allowed:    allowedWords(s.Words, s.ReadOnly),
			began:      s.began,
			counters:   &s.stats,
			stats:      s.Stats,
			mode:       s.state.now,
			conns:      s.registry.describeConns,
			resetConns: s.registry.resetUsage,
			portOf:     s.registry.portOf,
		}
		s.monitor.traceMask.Store(defaultTraceMask)
		if s.Member != nil {
			s.work.Go(s.trackLeader)
		}
	})
}

var (
	errNoMember = errors.New("wire: Server.Member is nil")
	errNoTLS    = errors.New("wire: Server.TLS is nil")
)

// Serve accepts clients on l until Shutdown, Close, or an error that is not
// temporary, and closes l. The error is [ErrServerClosed] after Shutdown and Close,
// [zk.ErrClosed] if the member was closed, and [zk.Member.Err] if it has stopped by itself.
func (s *Server) Serve(l net.Listener) error {
	if s.OnePort {
		return s.serve(l, portBoth)
	}
	return s.serve(l, portPlain)
}

// ServeTLS is Serve for clients that speak TLS.
func (s *Server) ServeTLS(l net.Listener) error { return s.serve(l, portTLS) }

// serve accepts clients on l, which is a port of the kind p.
func (s *Server) serve(l net.Listener, p port) error {
	l = &onceListener{Listener: l}
	defer l.Close()
	if s.Member == nil {
		return errNoMember
	}
	if p != portPlain && s.TLS == nil {
		return errNoTLS
	}
	if s.SASL.Required && len(s.SASL.Users) == 0 {
		return errNoUsers
	}
	s.start()
	if !s.registry.addListener(l, p, func() {
		if s.state.now() == servingAll { // otherwise setMode announces the address once the server serves
			s.work.Go(s.announce)
		}
	}) {
		return s.stopError()
	}
	defer s.registry.removeListener(l)
	for pause := time.Duration(0); ; {
		nc, err := l.Accept()
		if err == nil {
			pause = 0
			s.accept(socket.Guard(nc), p)
			continue
		}
		if s.registry.isClosing() {
			return s.stopError()
		}
		// Only a temporary error, such as too many open files, is worth another try.
		if t, ok := err.(interface{ Temporary() bool }); !ok || !t.Temporary() {
			return err
		}
		pause = min(max(2*pause, 5*time.Millisecond), time.Second)
		s.log.Warn("accept", "err", err, "again in", pause)
		select {
		case <-time.After(pause):
		case <-s.life.Done():
			return s.stopError()
		}
	}
}

// accept starts a goroutine that serves nc, or refuses it if there are too many
// connections.
func (s *Server) accept(nc net.Conn, p port) {
	addr := addressOf(nc)
	if err := s.registry.acquireSlot(addr, &s.limits); err != nil {
		s.stats.rejected.Add(1)
		s.clientLog.warn("connection refused: too many", addr)
		if !s.registry.startRefusal(&s.work, func() { newConn(s, nc, addr, p).refuse(err) }) {
			nc.Close()
		}
		return
	}
	c := newConn(s, nc, addr, p)
	if !s.registry.addConn(c, &s.work) {
		c.end(errShutdown)
		s.registry.releaseSlot(addr)
		return
	}
	go func() {
		defer s.work.Done()
		defer s.registry.releaseSlot(addr)
		defer s.registry.removeConn(c)
		c.serve()
	}()
}

// stopError returns the error of Serve once the server or its member has
// stopped.
func (s *Server) stopError() error {
	select {
	case <-s.Member.Done():
		if err := s.Member.Err(); err != nil {
			return err
		}
		return zk.ErrClosed
	default:
		return ErrServerClosed
	}
}

// Shutdown accepts no more clients and reads no more requests. It answers those
// that it has, and closes the connections. When ctx ends, it closes them even
// if there are requests without an answer. It does not close sessions, because
// clients take them to another member.
//
// If Go clients may be about to pass a barrier or a latch, Shutdown first goes on
// serving for up to a second: see [zk.Member.AwaitClients].
func (s *Server) Shutdown(ctx context.Context) error {
	s.start()
	if s.Member != nil {
		s.Member.AwaitClients(ctx) // Some listeners take their connections with them.
	}
	drained := s.registry.stop()
	for _, c := range s.registry.listConns() {
		c.drain()
	}
	var err error
	select {
	case <-drained:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	return errors.Join(err, s.Close())
}

// Close closes all connections at once, but not the sessions.
func (s *Server) Close() error {
	s.start()
	s.registry.stop()
	s.kill()
	s.registry.endConns(errShutdown)
	s.work.Wait()
	logging.Flush(s.log)
	return nil
}
