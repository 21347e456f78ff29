// SPDX-License-Identifier: Apache-2.0

// Package socket opens the TCP connections of members and clients, and makes
// all other connections behave like sockets.
//
// [Dial] and [Listen] create the connections between members, with socket
// options that detect a dead peer within seconds. [DialClient] creates a
// client's connection, which tolerates long pauses. [Normalize] makes socket
// errors comparable across operating systems.
//
// A program can also supply its own connections and dial functions, which may
// ignore deadlines or block in Close. [Guard] and [GuardDial] wrap those, so
// that the rest of zk can rely on deadlines and cancellation.
//
// [Via], [Trace] and [Meter] pass information about a connection between the
// layers of zk that handle it.
package socket
