// SPDX-License-Identifier: Apache-2.0

// Package contend implements waiting in line for a znode and holding it. Locks,
// elections, barriers and the claims of jobs are built on it.
package contend
