// SPDX-License-Identifier: Apache-2.0

// Package httpport carries members and clients over the HTTP server that a
// service already has, so that zk needs no port of its own:
//
//	port := &httpport.Port{Secret: secret, ClientSecret: clientSecret}
//	mux.Handle(httpport.DefaultPath, port)
//	go http.ListenAndServe(":8080", mux)
//
//	m, err := zk.Open(ctx, zk.Config{Addr: "0.0.0.0:8080", Secret: port, Discover: discover.Names("app:8080")})
//	go (&wire.Server{Member: m}).Serve(port.Clients()) // if there are clients
//
// A client connects with a [Dialer]:
//
//	dialer := httpport.Dialer{Secret: clientSecret}
//	client, err := wire.Open(ctx, wire.ClientConfig{Servers: []string{"app:8080"}, Dial: dialer.Dial})
//
// Each connection begins as an HTTP/1.1 request that is upgraded, as a WebSocket is. So
// the server must allow HTTP/1.1, and middleware must let the handler hijack
// the connection. http.Server's timeouts do not affect open connections: they end
// with the member and with the wire.Server.
//
// # Shutdown
//
// Call http.Server.Shutdown and Member.Shutdown in either order. Stop the
// server first if its requests use the member. It closes its listener, so
// nobody can dial the member any more. Open connections stay, and the member dials
// the connections that the others need to reach it. A member of an earlier
// release cannot use those: while one runs, shut down the member first. Do so too if
// more than three instances stop together, or an observer's last jobs may run again.
//
// # Security
//
// A request is upgraded only if it has a token that is derived from the right
// secret. The secrets themselves are never sent.
//
// Members then speak TLS 1.3 inside the connection, and authenticate each other
// with Secret, as they do on a port of their own. So neither a proxy nor the
// holder of ClientSecret can read their traffic, join or vote.
//
// Only HTTPS encrypts a client's connection. Over plain HTTP, an eavesdropper can
// read it and reuse the token, so use HTTPS on a network that you do not trust.
// ACLs apply to clients as on any other port.
//
// # Behind a proxy
//
// Each member needs an address that leads to it alone, which is its
// Config.Addr. Clients may use a load balancer. The proxy has to pass on the
// upgrade. For nginx:
//
//	location = /_zk {
//	    proxy_pass http://127.0.0.1:8080;
//	    proxy_http_version 1.1;
//	    proxy_set_header Upgrade $http_upgrade;
//	    proxy_set_header Connection upgrade;
//	    proxy_read_timeout 15m;
//	}
//
// Members and clients reconnect when the proxy closes a connection, because it was
// idle or at a reload. A long proxy_read_timeout only spares them that. A proxy
// that passes on nothing but WebSockets does not work.
//
// A client's address is the request's RemoteAddr. Behind a proxy all clients
// have the proxy's, unless middleware corrects it. That matters for ACLs of the
// scheme ip, and for wire.Limits.PerAddress.
package httpport
