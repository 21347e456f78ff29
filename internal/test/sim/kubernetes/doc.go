// SPDX-License-Identifier: Apache-2.0

// Package kubernetes tests the manifests of examples/service with the real API
// server, controllers and scheduler of Kubernetes. Only the kubelet is
// replaced, by a substitute that runs the pods as real processes.
//
// The tests need Linux, root privileges, iproute2, nftables, and the programs
// that the script "install" in this directory downloads. They run in their own
// Linux namespaces, which have no route to the machine's network. The pods'
// volumes are kept in memory, so the times that the tests measure do not
// reflect the cost of fsync.
package kubernetes
