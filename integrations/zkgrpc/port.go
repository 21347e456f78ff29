// SPDX-License-Identifier: Apache-2.0

package zkgrpc

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// The protocol between ports: one stream of google.protobuf.BytesValue for each
// connection. The server accepts it with an empty message.
const (
	serviceName = "zk.Members"
	streamName  = "Connect"
	methodName  = "/" + serviceName + "/" + streamName
	tokenHeader = "zk-token"
)

// errNotListening is the answer that a dialer takes for a refused connection.
var errNotListening = status.Error(codes.Unavailable, "zk: not listening")

// Port carries the connections between members over the gRPC server that a service
// already has. Give it to zk.Config.Secret, with the server's address as Config.Addr:
//
//	port := zkgrpc.NewPort(server, secret, grpc.WithTransportCredentials(creds))
//	m, err := zk.Open(ctx, zk.Config{Addr: "0.0.0.0:9000", Secret: port, Discover: discover.Names("app:9000")})
//	go server.Serve(ln) // once your own services are registered
//
// Each member needs an address that leads to it alone. Each connection is a
// long-lived stream of the method /zk.Members/Connect, which the server's
// interceptors must let pass. A stream needs a token that is derived from the secret.
// Members then speak TLS 1.3 inside it, as they do on a port of their own. So neither
// a caller nor a proxy can read their traffic, join or vote.
//
// GracefulStop waits for the member's streams. They last for 2 s, so that calls under way
// can still write, and for as long as the member needs them. The member hands over its
// vote meanwhile, as Member.Shutdown would, which takes at most 30 s. It then waits for
// its workers that are stopping, and for those of other members that need it for a quorum.
//
// After that the member dials the connections that the others need to reach it. Its
// requests may wait a few seconds for that. Two members whose servers have both stopped
// cannot reach each other. So if all instances stop, longer calls find no quorum: give
// them deadlines, or call Member.Shutdown or Server.Stop after a while.
//
// Its methods are safe for concurrent use.
type Port struct {
	secret  transport.Secret
	options []grpc.DialOption

	// serving returns a context that ends when the streams must end, because the server stops.
	serving func() context.Context

	mu       sync.Mutex            // guards the fields below
	member   *listener             // nil before Listen
	windDown func(context.Context) // of that member; nil before OnStop
}

// LogValue hides the secret from log/slog.
func (p *Port) LogValue() slog.Value { return slog.StringValue("REDACTED") }

// NewPort registers a service with server, so call it once, and before server.Serve.
// options say how to dial the other members' servers, and must have credentials.
func NewPort(server *grpc.Server, secret transport.Secret, options ...grpc.DialOption) *Port {
	p := &Port{secret: secret, options: slices.Clone(options)}
	// A server shows that it stops only by closing its listeners, so it gets one more.
	// That waits for the first stream, because no service can be registered after a Serve.
	p.serving = sync.OnceValue(func() context.Context {
		l := newListener(serviceName)
		ctx, end := context.WithCancel(context.Background())
		go func() {
			defer end()
			server.Serve(l) // It returns when the server has stopped.
		}()
		context.AfterFunc(l.life, func() {
			defer end()
			p.drain(ctx)
		})
		return ctx
	})
	server.RegisterService(&grpc.ServiceDesc{
		ServiceName: serviceName,
		Streams: []grpc.StreamDesc{
			{StreamName: streamName, Handler: p.accept, ServerStreams: true, ClientStreams: true},
		},
	}, nil)
	return p
}

// Check returns an error that matches transport.ErrConfig if the secret could be
// guessed, or if gRPC refuses the options.
func (p *Port) Check() error {
	client, err := grpc.NewClient("passthrough:///localhost", p.options...) // it does not connect yet
	if err != nil {
		return fmt.Errorf("%w: %w", transport.ErrConfig, err)
	}
	client.Close()
	return p.secret.Check()
}

// Listen returns the transport of the member id; zk.Open calls it. It opens no socket:
// addr is the "host:port" at which other members reach the server, with 0.0.0.0 for
// this host's address. A Port serves one member at a time. Errors match
// transport.ErrConfig.
func (p *Port) Listen(id, addr string) (*transport.Transport, error) {
	if err := p.Check(); err != nil {
		return nil, err
	}
	host, port, _ := net.SplitHostPort(addr)
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return nil, fmt.Errorf("%w: %q is not the host:port of a gRPC server", transport.ErrConfig, addr)
	}
	if host == "" { // as for a port of its own
		addr = net.JoinHostPort("127.0.0.1", port)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.member.isOpen() {
		return nil, fmt.Errorf("%w: another member is using this Port", transport.ErrConfig)
	}
	l := newListener(addr)
	t, err := p.secret.Wrap(id, l, dialer{p, l, transport.Wrap(l, nil)}.dial)
	if err == nil {
		p.member, p.windDown = l, nil
	}
	return t, err
}

// OnStop sets a function that the Port calls once the server has begun to stop; zk.Open
// sets it. The streams last until it returns. Its context ends if the server stops first.
func (p *Port) OnStop(windDown func(context.Context)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.windDown = windDown
}

// drain returns when the calls under way have had their time, and the member needs no more streams.
func (p *Port) drain(ctx context.Context) {
	drained := time.After(drainTime)
	p.mu.Lock()
	windDown := p.windDown
	p.mu.Unlock()
	if windDown != nil {
		windDown(ctx)
	}
	select {
	case <-drained:
	case <-ctx.Done():
	}
}

// accept hands a stream to the member, and returns when the connection has ended.
func (p *Port) accept(_ any, s grpc.ServerStream) error {
	if !p.admits(metadata.ValueFromIncomingContext(s.Context(), tokenHeader)) {
		return status.Error(codes.PermissionDenied, "zk: wrong secret")
	}
	p.mu.Lock()
	l := p.member
	p.mu.Unlock()
	if !l.isOpen() {
		return errNotListening
	}
	ctx, cancel := context.WithCancel(l.life)
	defer cancel()
	defer context.AfterFunc(p.serving(), cancel)()
	if err := s.SendMsg(new(message)); err != nil {
		return err
	}
	c := newConn(s)
	select {
	case l.conns <- c:
		go c.receive() // it ends once this handler has returned
		c.run(ctx, c.send)
	case <-ctx.Done():
	}
	if broken := c.broken.Load(); broken != nil {
		return broken.cause // the dialer would take nil for a clean end
	}
	return nil
}

// tokens returns one for each of the secrets. A token does not reveal its secret.
func (p *Port) tokens() (list []string) {
	for field := range strings.FieldsSeq(string(p.secret)) {
		// A secret with a byte order mark is valid without it too.
		for _, secret := range slices.Compact([]string{strings.TrimPrefix(field, "\ufeff"), field}) {
			mac := hmac.New(sha256.New, []byte(secret))
			mac.Write([]byte(methodName))
			list = append(list, hex.EncodeToString(mac.Sum(nil)))
		}
	}
	return list
}

// admits keeps callers away from the members' handshakes, whose number is limited.
// One right token is enough, so that a secret can be replaced without downtime.
func (p *Port) admits(shown []string) bool {
	for _, want := range p.tokens() {
		if slices.ContainsFunc(shown, func(token string) bool { return hmac.Equal([]byte(token), []byte(want)) }) {
			return true
		}
	}
	return false
}
