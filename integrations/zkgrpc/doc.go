// SPDX-License-Identifier: Apache-2.0

// Package zkgrpc connects gRPC's clients and servers through a
// [recipes.Registry], on a member and on a client of the ensemble.
//
// A server is registered until it stops:
//
//	err := zkgrpc.Serve(ctx, server, ln, services, "search", "10.0.0.7:9000", struct{}{})
//
// A client balances its calls over the servers that are registered:
//
//	conn, err := zkgrpc.NewClient(services, "search", grpc.WithTransportCredentials(creds))
//
// A [Port] carries the members' own traffic over such a server.
//
// It is a module of its own, so that other programs do not depend on gRPC.
package zkgrpc
