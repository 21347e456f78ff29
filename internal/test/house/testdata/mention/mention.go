// SPDX-License-Identifier: Apache-2.0

// Package mention is the smallest package that uses zk.
package mention

import "github.com/zk/zk"

// ID makes the compiler read all types that a Member reaches.
func ID(m *zk.Member) string { return m.ID() }
