// SPDX-License-Identifier: Apache-2.0

package zkgrpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"sync/atomic"
	"syscall"

	"github.com/zk/zk/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// window is the size of gRPC's flow control windows. The size is fixed, because
// gRPC would otherwise send a ping after each response to estimate the link's
// bandwidth.
const window = 1 << 20

// dialer opens one member's outgoing connections.
type dialer struct {
	port   *Port
	member *listener

	// tcp dials the underlying TCP connections. It applies the members' socket
	// options, and can reach a known address without DNS.
	tcp *transport.Transport
}

// dial opens a connection to the member at addr, as a gRPC stream.
//
// Each connection gets its own grpc.ClientConn. A shared ClientConn would back
// off after a failure, would keep using a dead socket, and would make
// heartbeats wait behind the transfer of a snapshot.
func (d dialer) dial(ctx context.Context, addr string) (net.Conn, error) {
	// Record a refused connection here, because gRPC passes on only the text of
	// a dial error.
	var refused atomic.Bool
	overTCP := grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
		c, err := d.tcp.Dial(ctx, addr)
		refused.Store(errors.Is(err, syscall.ECONNREFUSED))
		return c, err
	})
	target := url.URL{Scheme: "passthrough", Path: "/" + addr}
	options := []grpc.DialOption{
		overTCP, grpc.WithStaticStreamWindowSize(window), grpc.WithStaticConnWindowSize(window),
	}
	client, err := grpc.NewClient(target.String(), append(options, d.port.options...)...)
	if err != nil {
		return nil, fmt.Errorf("zkgrpc: %w", err)
	}
	life, cancel := context.WithCancel(d.member.life) // the stream outlives ctx
	end := func() {
		cancel()
		client.Close()
	}
	keep := context.AfterFunc(ctx, cancel)
	s, err := client.NewStream(metadata.NewOutgoingContext(life, metadata.MD{tokenHeader: d.port.tokens()}),
		&grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, methodName, grpc.WaitForReady(false))
	if err == nil {
		err = s.RecvMsg(new(message))
	}
	if !keep() {
		err = ctx.Err()
	} else if refused.Load() || errors.Is(err, errNotListening) {
		err = syscall.ECONNREFUSED
	}
	if err != nil {
		end()
		return nil, fmt.Errorf("zkgrpc: %w", err)
	}
	c := newConn(s)
	started := d.member.spawn(func() {
		defer end()
		go func() {
			c.send()
			s.CloseSend()
		}()
		c.run(life, c.receive)
	})
	if !started {
		end()
		return nil, net.ErrClosed
	}
	return c, nil
}
