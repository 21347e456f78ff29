// SPDX-License-Identifier: Apache-2.0

// Package wire connects processes that are not members to an ensemble.
//
// # A server
//
// A [Server] opens a port on a member. Every ZooKeeper client can use it:
//
//	l, err := net.Listen("tcp", "127.0.0.1:2181")
//	if err != nil {
//		return err
//	}
//	server := &wire.Server{Member: m}
//	return server.Serve(l) // until server.Shutdown
//
// Whoever reaches the port can do all that the access control lists allow.
// [Server.TLS] and [Server.SASL] can require credentials first.
//
// # A client
//
// A Go program calls [Open] and gets a [zk.Remote], on which all recipes work:
//
//	r, err := wire.Open(ctx, wire.ClientConfig{Servers: []string{"127.0.0.1:2181"}})
//	if err != nil {
//		return err
//	}
//	defer r.Close()
//	return recipes.NewLock(r, "/jobs/report").Do(ctx, work)
//
// [Dial] returns a [Client] of ZooKeeper's own protocol instead. Use it for tools
// that must also work with Apache ZooKeeper.
//
// # The source
//
// A file's name begins with its part: server, monitor (four-letter words and
// metrics), client (Dial) or remote (Open). Begin with the type conn in
// server_conn.go, and with Client.exchange in client_call.go.
//
// The package reaches a member only through the public API of package zk. Its
// rules are in the [specification]. [Compatibility] lists what differs from
// ZooKeeper on purpose, and which clients were tested.
//
// [specification]: https://github.com/zk/zk/blob/main/docs/internals/spec/wire-protocol.md
// [Compatibility]: https://github.com/zk/zk/blob/main/docs/zookeeper/compatibility.md
package wire
