// SPDX-License-Identifier: Apache-2.0

// Package socket makes the TCP connections of members and clients, and guards
// all other connections.
package socket
