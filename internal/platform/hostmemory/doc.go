// SPDX-License-Identifier: Apache-2.0

// Package hostmemory finds out how much memory the process may use.
package hostmemory
