// SPDX-License-Identifier: Apache-2.0

// Package namespaces tests members and clients over the kernel's real TCP
// stack, in order to cover network faults that the simulator's in-memory
// network cannot produce. Each process runs in its own network namespace, and
// all addresses are in 127/8. The tests need Linux, root privileges, iproute2
// and nftables.
package namespaces
