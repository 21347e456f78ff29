// SPDX-License-Identifier: Apache-2.0

// Package zkproto has the messages of ZooKeeper's client protocol, and their
// encoding, jute, which ZooKeeper's files use too. Integers are big-endian.
// Strings, buffers and vectors follow a 32-bit length, in which -1 means null.
// The rules are in docs/internals/spec/wire-protocol.md.
//
// The input may come from anybody. No length in it makes a Decoder panic, or
// allocate more than a small multiple of the input's size.
package zkproto
