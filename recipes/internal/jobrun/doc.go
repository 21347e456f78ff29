// SPDX-License-Identifier: Apache-2.0

// Package jobrun has what recipes.Queue and recipes.Cron share in running a
// user's job. It catches the job's panics, times the run for the metrics, and
// tells a member that is shutting down whether jobs are still finishing.
//
// Of the packages in recipes/internal, it may import only call and fault.
package jobrun
