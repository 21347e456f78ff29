// SPDX-License-Identifier: Apache-2.0

// Package throttle limits how many jobs run at a time when they would delay the
// heartbeats of the session.
package throttle
