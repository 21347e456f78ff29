// SPDX-License-Identifier: Apache-2.0

// Package throttle limits how many jobs run at a time when they would delay the
// heartbeats of the session. Each call of recipes.Queue.Work has a [Throttle],
// and each of its worker loops has a [Slot]. The package watches only the Go
// scheduler, and knows nothing of znodes.
//
// Of the packages in recipes/internal, it may import only call.
package throttle
