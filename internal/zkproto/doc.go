// SPDX-License-Identifier: Apache-2.0

// Package zkproto defines the messages of ZooKeeper's client protocol, and
// encodes and decodes them. The Append functions and methods encode values, and
// a [Decoder] reads them. The protocol's rules are in
// docs/internals/spec/wire-protocol.md.
//
// The encoding is called jute, and ZooKeeper also uses it in its data files.
// Integers are big-endian. Strings, buffers and vectors are preceded by a
// 32-bit length, in which -1 means null.
//
// A Decoder is safe to use on untrusted input. No length field in the input can
// make it panic, or allocate more than a small multiple of the input's size.
package zkproto
