// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"strings"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/hostaddr"
	"github.com/zk/zk/internal/socket"
	"github.com/zk/zk/transport"
)

// Secret opens Addr to members that have the same secret. transport.Secret
// implements it.
type Secret interface {
	Check() error
	Listen(id, addr string) (*transport.Transport, error)
}

// wrappingSecret is a Secret that can secure a Transport.
type wrappingSecret interface {
	Wrap(id string, l net.Listener, dial func(context.Context, string) (net.Conn, error)) (*transport.Transport, error)
}

// sharingSecret is a Secret whose connections belong to a server of the program. They would
// end with that server, which a program stops before it calls Shutdown (D38).
type sharingSecret interface {
	OnStop(windDown func(context.Context))
}

// Transport carries connections between members. Package transport has
// implementations for TCP and TLS, and transport/memnet one in memory.
// transport.Wrap makes one from a listener and a dial function, and
// zktest.TestTransport checks one.
//
// A connection delivers its bytes in order, also those written just before Close,
// and does not hold up the others. Read, Write and Close may run at the same time.
// It may ignore deadlines, and its addresses may be nil. Its Close may be slow, or
// leave a Read or Write waiting. Such a call keeps a goroutine until it returns, even
// after the member has stopped.
type Transport interface {
	// Dial opens a connection to the member at addr. Several goroutines may dial at
	// once. It returns early when ctx is done. The connection must outlive ctx.
	//
	// If it is certain that no process listens at addr, the error should match
	// syscall.ECONNREFUSED with errors.Is. Wrap that around errors such as a missing
	// Unix socket, but never around a timeout. Members replace a crashed leader
	// within milliseconds if its connections break and its address refuses. With any
	// other error they first wait for Config.Heartbeat, a second by default.
	Dial(ctx context.Context, addr string) (net.Conn, error)

	// Accept waits for the next connection. One goroutine calls it. After Close it
	// returns net.ErrClosed.
	Accept() (net.Conn, error)

	// Close stops accepting. A member closes the connections itself, and waits up to
	// 2 s for all that.
	Close() error

	// Addr is where other members reach this one.
	Addr() string
}

var errTransportClosed = errors.New("the Transport is closed, as after a failed Open: give each Open a new one")

// isClosed reports whether t is ours, and closed. Any other shows that only in Accept.
func isClosed(t Transport) bool {
	ours, ok := t.(*transport.Transport)
	if !ok {
		return false
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel() // so nothing is dialled
	_, err := ours.Dial(ctx, "")
	return errors.Is(err, net.ErrClosed)
}

// openTransport listens on Addr or secures the Transport, and fills in Advertise.
func (c *Config) openTransport(log *slog.Logger) error {
	if isClosed(c.Transport) {
		return errTransportClosed
	}
	if c.Secret != nil || c.Transport == nil && c.Addr != "" {
		tr, err := c.listen()
		if err != nil {
			return err
		}
		c.Transport = tr // assigned only now, because an interface that holds a nil pointer is not nil
	}
	if c.Transport == nil {
		return nil
	}
	c.warnIfExposed(log)
	c.Advertise = advertised(c, hostaddr.Find)
	if c.Advertise != c.Transport.Addr() {
		log.Info("the advertised address differs from the listen address",
			"at", c.Advertise, "listens", c.Transport.Addr())
	}
	return nil
}

// advertised is the address that peers are given: Advertise, or the transport's
// own. If that names no host, as [::]:7000 does, it is the address from Peers,
// or the one that findHost returns for the transport's.
func advertised(cfg *Config, findHost func(bound netip.Addr) netip.Addr) string {
	addr := cmp.Or(cfg.Advertise, cfg.Transport.Addr())
	boundHost, boundPort, unbound := net.SplitHostPort(cfg.Transport.Addr())
	if isHost(addr) && unbound == nil {
		addr = net.JoinHostPort(strings.Trim(addr, "[]"), boundPort)
	}
	if ensemble.Reachable(addr) {
		return addr
	}
	for _, p := range cfg.Peers {
		if p.ID == cfg.ID && ensemble.Reachable(p.Addr) {
			return p.Addr
		}
	}
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	bound, _ := netip.ParseAddr(boundHost) // zero for a network of the program's own
	return net.JoinHostPort(findHost(bound).String(), port)
}

// isHost reports whether addr is a host alone: no "host:port", URL or path.
func isHost(addr string) bool {
	_, err := netip.ParseAddr(strings.Trim(addr, "[]"))
	return err == nil && !strings.Contains(addr, "]:") || !strings.ContainsAny(addr, ":/")
}

// listen opens Addr for other members, or puts the Secret's TLS inside the Transport.
func (c *Config) listen() (*transport.Transport, error) {
	if c.Secret == nil {
		return transport.TCP(c.Addr)
	}
	if c.Transport != nil {
		return c.Secret.(wrappingSecret).Wrap(c.ID, transportListener{c.Transport}, c.Transport.Dial)
	}
	return c.Secret.Listen(c.ID, c.Addr)
}

// transportListener is a Transport as a net.Listener, and is its own net.Addr.
type transportListener struct{ Transport }

func (l transportListener) Addr() net.Addr  { return l }
func (l transportListener) Network() string { return "zk" }
func (l transportListener) String() string  { return l.Transport.Addr() }

// refusingTransport closes every connection that comes in.
type refusingTransport struct{ Transport }

func (t refusingTransport) Accept() (net.Conn, error) {
	for {
		conn, err := t.Transport.Accept()
		if err != nil {
			return nil, err
		}
		socket.Abort(socket.Guard(conn))
	}
}

// warnIfExposed warns if other hosts can reach a port that authenticates no
// peer.
func (c *Config) warnIfExposed(log *slog.Logger) {
	if t, ok := c.Transport.(interface{ Exposed() bool }); ok && t.Exposed() {
		log.Warn("anyone who can reach this member's port can join the ensemble, read everything and vote: "+
			"give all members the same Secret, or zkctl serve --secret-file. "+
			"A rolling restart cannot add one: see docs/SECURITY.md#add-a-secret", "addr", c.Transport.Addr())
	}
}
