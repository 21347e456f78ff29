// SPDX-License-Identifier: Apache-2.0

// Package transport carries connections between the members of an ensemble: over
// TCP, over TLS with both ends authenticated, or over a listener that the
// program has already.
//
// TCP, TLS and Wrap all make a *Transport, which implements zk.Transport:
//
//	tr, err := transport.TLS("0.0.0.0:7000", &tls.Config{
//		Certificates: []tls.Certificate{mine}, // with this member's id as a DNS name
//		RootCAs:      ensemble,                // the CA of the members' certificates
//	})
//	m, err := zk.Open(ctx, zk.Config{ID: "a", Transport: tr, Advertise: "a.example:7000", ...})
//
// If you do not want certificates, give zk.Config a Secret: members
// authenticate each other with it.
//
// Without a host a transport listens on loopback: ":7000" is 127.0.0.1:7000. To
// be reached from other hosts, name an address, or listen everywhere with
// "0.0.0.0:7000". In that case give the other members a real address, because
// they cannot dial 0.0.0.0.
//
// # Identity
//
// Members are known by id, and their addresses change. So TLS verifies that the
// other end's certificate is signed by the ensemble's CA and valid for its
// role, but does not check the host name. The layer above checks which member
// the certificate names, and finds it in the connection's ConnectionState. Plain
// TCP authenticates no peer: use it on loopback, or on a network that you
// trust.
//
// # Your own transport
//
// Give Wrap a listener and a dial function. zk.Transport says what they must do,
// and zktest.TestTransport checks it.
//
// # Limits
//
// At most 4096 accepted connections are open at a time. At most 128 of them are in
// their handshake, each for at most 5 seconds, or 25 while the members' hosts are
// busy. Further connections are closed at once, so a flood does not cost the program
// its file descriptors. Connections that this end has dialled are not limited here.
package transport
