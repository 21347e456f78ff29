// SPDX-License-Identifier: Apache-2.0

// Package publish keeps one znode in the tree across sessions, for presences and
// registrations.
package publish
