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

// window is fixed, because gRPC would otherwise measure the link with a ping after each response.
const window = 1 << 20

// dialer opens the connections of one member.
type dialer struct {
	port   *Port
	member *listener
	tcp    *transport.Transport // dials with the members' socket options, and at known addresses without DNS
}

// dial gives each connection a client of its own. A shared one would back off after a
// failure, keep a dead socket, and put heartbeats behind a snapshot.
func (d dialer) dial(ctx context.Context, addr string) (net.Conn, error) {
	var refused atomic.Bool // gRPC passes on only the text of an error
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
