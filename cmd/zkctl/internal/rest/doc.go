// SPDX-License-Identifier: Apache-2.0

// Package rest is a client for a member's REST API. zkctl uses it for commands
// that must work when no session can be opened, such as recover-quorum.
package rest
