// SPDX-License-Identifier: Apache-2.0

// Package mixed tests ensembles of today's members and those of an earlier release,
// under faults that last. It links both into one program, in simulated time.
package mixed
