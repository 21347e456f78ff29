// SPDX-License-Identifier: Apache-2.0

// Package bootstrap decides whether an instance without a log waits, joins an
// ensemble, or bootstraps one. To bootstrap is to write the first entry of the
// log, the configuration. The functions here are pure: the caller probes the
// others, asks for a decision, and acts on it.
//
// Invariant: instances that can see each other bootstrap one ensemble.
//
// There are two protocols, and members of earlier releases speak both. peers.go
// is for a fixed list of first members, and discovery.go for instances that know
// only addresses. met.go holds for both. So does evidence.go, which tells an
// instance of this installation from a stranger.
package bootstrap
