// SPDX-License-Identifier: Apache-2.0

// Package namespaces tests members and clients on the kernel's TCP, with faults that
// the simulator's network does not have. Each process has a network namespace, and
// all addresses are in 127/8. The tests need Linux, root, iproute2 and nftables.
package namespaces
