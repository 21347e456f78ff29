// SPDX-License-Identifier: Apache-2.0

// Package wait has small helpers with which goroutines wait for time and for
// each other, such as [Sleep], [Backoff] and a cancelable [Mutex].
//
// It also connects recipes to a member's graceful shutdown, which the public
// API has no methods for. The member stores hooks in its sessions' contexts,
// and recipes reach those hooks through [AddWorker], [BarrierOpened] and
// [QuorumLeft].
package wait
