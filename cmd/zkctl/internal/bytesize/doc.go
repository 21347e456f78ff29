// SPDX-License-Identifier: Apache-2.0

// Package bytesize parses human-readable sizes, such as 2GiB, in flags and
// configuration files.
package bytesize
