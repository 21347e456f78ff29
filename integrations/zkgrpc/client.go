// SPDX-License-Identifier: Apache-2.0

package zkgrpc

import (
	"context"
	"net/url"
	"strings"

	"github.com/zk/zk/recipes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// NewClient is like grpc.NewClient, but connects to a service that is
// registered in r. Calls are balanced round-robin over the service's enabled
// instances. While there is no such instance, calls fail with
// codes.Unavailable. This also happens briefly if the service has only one
// server and that server's session expires.
//
// opts must include the transport credentials. With TLS, the servers'
// certificates must be valid for the name in service. If opts contains a
// default service config, it replaces the config that NewClient sets, so it
// should select round_robin or another balancer.
//
// While the ensemble has no quorum, the gRPC connection keeps using the last
// addresses that it knows. If r uses a client of the ensemble instead of a
// member, an idle connection receives no address updates. A connection that was
// idle when the quorum was lost may therefore have outdated addresses, or none.
//
// NewClient returns [zk.ErrBadArguments] if service is not a valid name, and
// otherwise the errors of grpc.NewClient.
func NewClient[T any](r *recipes.Registry[T], service string, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	if err := checkService(service); err != nil {
		return nil, err
	}
	return grpc.NewClient(scheme+":///"+url.PathEscape(service), DialOptions(r, opts...)...)
}

// DialOptions returns opts combined with the options that [NewClient] adds. Use
// it with a library that creates the gRPC connection itself: pass the library
// these options and a target such as "zk:///search", where "search" is the name
// of the service.
func DialOptions[T any](r *recipes.Registry[T], opts ...grpc.DialOption) []grpc.DialOption {
	all := append([]grpc.DialOption{
		grpc.WithResolvers(&builder[T]{registry: r, explained: true}),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
		// Disable gRPC's idle mode. An idle connection stops watching the
		// registry, and there may be no quorum when it next needs the
		// addresses.
		grpc.WithIdleTimeout(0),
	}, opts...)
	return append(all, grpc.WithChainUnaryInterceptor(explainUnary), grpc.WithChainStreamInterceptor(explainStream))
}

// noAddress is the message with which gRPC's round_robin balancer fails calls
// after it has lost its last address. The balancer ignores the resolver's more
// helpful error at that point, so our interceptors replace the message.
//
// Interceptors are needed because the resolver has no clean way to make
// round_robin show the resolver's error. Reporting an endpoint without
// addresses would make other balancers panic. Reporting a service config that
// selects another balancer would permanently replace the program's own service
// config.
const noAddress = "no children to pick from"

func explainUnary(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	return explain(cc, invoke(ctx, method, req, reply, cc, opts...))
}

func explainStream(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer,
	opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, cc, method, opts...)
	return stream, explain(cc, err)
}

// explain replaces round_robin's noAddress error with one that names the
// service and says that it has no instance. It returns other errors unchanged.
func explain(cc *grpc.ClientConn, err error) error {
	if s := status.Convert(err); s.Code() != codes.Unavailable || s.Message() != noAddress {
		return err
	}
	service, ours := strings.CutPrefix(cc.CanonicalTarget(), scheme+":///")
	if !ours {
		return err
	}
	return status.Error(codes.Unavailable, noInstance(service).Error())
}
