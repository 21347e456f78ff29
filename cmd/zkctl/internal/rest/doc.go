// SPDX-License-Identifier: Apache-2.0

// Package rest calls a member's REST API, for what has to work without a session.
package rest
