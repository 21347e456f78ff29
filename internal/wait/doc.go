// SPDX-License-Identifier: Apache-2.0

// Package wait has small helpers with which goroutines wait for time and for
// each other, such as [Sleep], [Backoff] and a cancelable [Mutex].
//
// The package also lets recipes take part in a member's graceful shutdown,
// because the public API has no methods for that purpose. The member stores
// hooks in its sessions' contexts, and recipes reach those hooks through
// [AddWorker], [BarrierOpened] and [QuorumLeft].
package wait
