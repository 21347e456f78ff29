// SPDX-License-Identifier: Apache-2.0

// Package hostaddr finds the IPv4 or IPv6 address at which other machines can
// reach this one. It only queries the kernel, and sends no packets.
package hostaddr
