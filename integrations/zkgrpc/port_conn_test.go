// SPDX-License-Identifier: Apache-2.0

package zkgrpc_test

import (
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/zk/zk/integrations/zkgrpc"
	"github.com/zk/zk/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// cutStream refuses messages once cut is set, as a proxy does with a large request.
type cutStream struct {
	grpc.ServerStream
	cut *atomic.Bool
}

func (s cutStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil || !s.cut.Load() {
		return err
	}
	return status.Error(codes.ResourceExhausted, "request body too large")
}

func TestConnectionReportsTheErrorOfItsStream(t *testing.T) {
	var cut atomic.Bool
	server := grpc.NewServer(grpc.StreamInterceptor(
		func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			return next(srv, cutStream{s, &cut})
		}))
	defer server.Stop()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	secret := transport.NewSecret()
	b, err := zkgrpc.NewPort(server, secret, plaintext).Listen("b", ln.Addr().String())
	must(t, err)
	defer b.Close()
	go server.Serve(ln)
	a, _ := listenOnPort(t, secret)
	dialled, err := a.Dial(t.Context(), b.Addr())
	must(t, err)
	accepted, err := b.Accept()
	must(t, err)

	cut.Store(true)
	dialled.Write([]byte{1})
	for name, c := range map[string]net.Conn{"dialled": dialled, "accepted": accepted} {
		_, reading := c.Read(make([]byte, 1))
		_, writing := c.Write([]byte{1})
		for _, err := range []error{reading, writing} {
			if status.Code(err) != codes.ResourceExhausted || !errors.Is(err, io.EOF) {
				t.Errorf("%s: got %v, want ResourceExhausted that matches io.EOF", name, err)
			}
		}
	}
}
