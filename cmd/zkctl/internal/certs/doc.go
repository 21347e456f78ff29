// SPDX-License-Identifier: Apache-2.0

// Package certs builds TLS configurations from PEM files and shared secrets.
// [Files.ClientConfig] does that for a client, and [Reloader] for a server.
//
// If any part of a file is damaged, the whole file is rejected. A running
// server picks up renewed files, and keeps its last valid configuration for as
// long as the files are invalid.
package certs
