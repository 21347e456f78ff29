// SPDX-License-Identifier: Apache-2.0

// Package queue implements recipes.Queue and recipes.ShardedQueue. The comments
// in package recipes state the contract of its exported names.
package queue
