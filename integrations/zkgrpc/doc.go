// SPDX-License-Identifier: Apache-2.0

// Package zkgrpc provides service discovery for gRPC. Servers register
// themselves in a [recipes.Registry], and gRPC clients find them there. The
// registry may use either a member or a client of the ensemble.
//
// [Serve] runs a server, and keeps it registered until it stops:
//
//	err := zkgrpc.Serve(ctx, server, ln, services, "search", "10.0.0.7:9000", struct{}{})
//
// [NewClient] returns a connection that balances calls over the registered
// servers:
//
//	conn, err := zkgrpc.NewClient(services, "search", grpc.WithTransportCredentials(creds))
//
// In addition, a [Port] lets zk's members talk to each other through your gRPC
// server, so that they need no TCP port of their own.
//
// The package is a separate module, so that programs that do not use it do not
// depend on gRPC.
package zkgrpc
