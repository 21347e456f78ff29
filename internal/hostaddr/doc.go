// SPDX-License-Identifier: Apache-2.0

// Package hostaddr finds the address at which other hosts reach this one, be it
// one of IPv4 or of IPv6. It only asks the kernel, and sends nothing.
package hostaddr
