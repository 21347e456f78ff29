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

// NewClient is grpc.NewClient for a service in r. Calls go to its enabled
// instances in turn, and fail with codes.Unavailable while there is none.
// That includes the moment after the session of the only server has expired.
//
// Without a quorum, the addresses that were known last stay in use. On a client of
// the ensemble, a connection learns addresses only while it is in use, so an idle
// one may then have old ones or none.
//
// opts must include the credentials. TLS expects service as the name in the
// servers' certificates. A default service config in opts replaces ours, so it
// should name round_robin or another balancer. Errors: zk.ErrBadArguments for an
// invalid name, and gRPC's.
func NewClient[T any](r *recipes.Registry[T], service string, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	if err := checkService(service); err != nil {
		return nil, err
	}
	return grpc.NewClient(scheme+":///"+url.PathEscape(service), DialOptions(r, opts...)...)
}

// DialOptions returns opts together with the options of NewClient. Give them and a
// target such as "zk:///search" to a library that makes the connection itself.
func DialOptions[T any](r *recipes.Registry[T], opts ...grpc.DialOption) []grpc.DialOption {
	all := append([]grpc.DialOption{
		grpc.WithResolvers(&builder[T]{registry: r, explained: true}),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
		grpc.WithIdleTimeout(0), // an idle connection hears of no change, and may then find no quorum
	}, opts...)
	return append(all, grpc.WithChainUnaryInterceptor(explainUnary), grpc.WithChainStreamInterceptor(explainStream))
}

// noAddress is what round_robin says once it has lost its last address. It then
// ignores the resolver's error. A resolver has no clean way out: an endpoint
// without addresses makes other balancers panic, and a service config that names
// another balancer replaces the program's for good.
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

// explain replaces noAddress by an error that names the service and the cause.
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
