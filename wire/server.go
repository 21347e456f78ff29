// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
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
	// verifies a client's certificate, the client gets an x509 identity.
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

	// LocalSessions makes every new session a local one, which only this member
	// knows. Opening, renewing, expiring and closing it costs the ensemble
	// nothing, but it cannot move to another member. Use it for many clients
	// without ephemerals, which are refused with -120, unless UpgradeLocalSessions
	// is set too.
	LocalSessions bool

	// UpgradeLocalSessions makes a local session an ordinary one when it creates
	// its first ephemeral.
	UpgradeLocalSessions bool

	// Reconfig lets clients with the permission to write /zookeeper/config change
	// the ensemble's members.
	Reconfig bool

	// Logger gets the log, at most a few lines a second. If it is nil, warnings
	// and errors go to slog.Default, and the rest is dropped.
	Logger *slog.Logger

	once       sync.Once
	limits     Limits
	words      map[string]bool
	log        *slog.Logger
	life       context.Context
	kill       context.CancelFunc
	work       sync.WaitGroup // every goroutine but those of Serve's callers
	began      time.Time
	state      serveState
	stats      counters
	clientLog  throttledLog
	strangers  strangers
	handshakes atomic.Int64 // TLS handshakes under way
	traceMask  atomic.Int64 // of the words gtmk and stmk; it means nothing here

	mu          sync.Mutex // guards the fields below
	closing     bool
	listeners   map[net.Listener]port
	conns       map[*conn]struct{}
	connections int
	perAddress  map[netip.Addr]int
	drained     chan struct{} // closed when the last connection has ended; nil until Shutdown or Close waits
}

// start fills in the defaults and begins to follow the member's leader, once.
func (s *Server) start() {
	s.once.Do(func() {
		s.limits = s.Limits.withDefaults()
		s.words = allowedWords(s.Words, s.ReadOnly)
		s.traceMask.Store(306)
		s.log = defaultLogger(s.Logger)
		s.life, s.kill = context.WithCancel(context.Background())
		s.began = time.Now()
		s.stats.reset()
		s.clientLog.log = s.log
		s.listeners = map[net.Listener]port{}
		s.conns = map[*conn]struct{}{}
		s.perAddress = map[netip.Addr]int{}
		if s.Member != nil {
			s.work.Go(s.trackLeader)
		}
	})
}

var (
	errNoMember = errors.New("wire: Server.Member is nil")
	errNoTLS    = errors.New("wire: Server.TLS is nil")
)

// Serve accepts clients on l until Shutdown, Close, or an error that does not
// pass, and closes l. The error is ErrServerClosed after Shutdown and Close,
// and zk.ErrClosed if the member has stopped.
func (s *Server) Serve(l net.Listener) error {
	if s.OnePort {
		return s.serve(l, portBoth)
	}
	return s.serve(l, portPlain)
}

// ServeTLS is Serve for clients that speak TLS.
func (s *Server) ServeTLS(l net.Listener) error { return s.serve(l, portTLS) }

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
	s.mu.Lock()
	if s.closing {
		s.mu.Unlock()
		return s.stopError()
	}
	s.listeners[l] = p
	if s.state.now() == servingAll { // else it is announced once the server serves
		s.work.Go(s.announce)
	}
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		delete(s.listeners, l)
		s.mu.Unlock()
	}()
	for pause := time.Duration(0); ; {
		nc, err := l.Accept()
		if err == nil {
			pause = 0
			s.accept(nc, p)
			continue
		}
		if s.isClosing() {
			return s.stopError()
		}
		if t, ok := err.(interface{ Temporary() bool }); !ok || !t.Temporary() { // out of descriptors passes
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

func (s *Server) accept(nc net.Conn, p port) {
	addr := addressOf(nc)
	if !s.acquireSlot(addr) {
		s.stats.rejected.Add(1)
		s.clientLog.warn("connection refused: too many", addr)
		nc.Close()
		return
	}
	c := newConn(s, nc, addr, p)
	s.mu.Lock()
	closing := s.closing
	if !closing {
		s.conns[c] = struct{}{}
		s.work.Add(1) // before Close waits
	}
	s.mu.Unlock()
	if closing {
		c.end(errShutdown)
		s.releaseSlot(addr)
		return
	}
	go func() {
		defer s.work.Done()
		defer s.releaseSlot(addr)
		defer s.removeConn(c)
		c.serve()
	}()
}

// stopError is why Serve ends.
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
func (s *Server) Shutdown(ctx context.Context) error {
	s.start()
	drained := s.stop()
	for _, c := range s.listConns() {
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
	s.stop()
	s.kill()
	for _, c := range s.listConns() {
		c.end(errShutdown)
	}
	s.work.Wait()
	return nil
}

// defaultLogger is the logger of a guest: the user's, or slog.Default for
// warnings and errors alone (D20).
func defaultLogger(l *slog.Logger) *slog.Logger {
	if l != nil {
		return l
	}
	return slog.New(warnings{})
}

// warnings hands warnings and errors to whatever is the default logger at that time.
type warnings struct{}

func (warnings) Enabled(ctx context.Context, l slog.Level) bool {
	return l >= slog.LevelWarn && slog.Default().Handler().Enabled(ctx, l)
}

func (warnings) Handle(ctx context.Context, r slog.Record) error {
	return slog.Default().Handler().Handle(ctx, r)
}

func (warnings) WithAttrs(a []slog.Attr) slog.Handler { return slog.Default().Handler().WithAttrs(a) }
func (warnings) WithGroup(name string) slog.Handler   { return slog.Default().Handler().WithGroup(name) }
