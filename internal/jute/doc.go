// SPDX-License-Identifier: Apache-2.0

// Package jute decodes ZooKeeper's records, as they are in its protocol and in
// its files. Integers are big-endian. Strings, buffers and vectors follow a
// 32-bit length, in which -1 means null.
//
// The input may come from anybody. No length in it makes a Decoder panic, or
// allocate more than a small multiple of the input's size.
package jute
