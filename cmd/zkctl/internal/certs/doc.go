// SPDX-License-Identifier: Apache-2.0

// Package certs turns PEM files and shared secrets into TLS configurations.
//
// A file is used whole or not at all. A running server picks up renewed files,
// and keeps its last good configuration while they are broken.
package certs
