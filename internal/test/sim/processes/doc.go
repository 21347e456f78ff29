// SPDX-License-Identifier: Apache-2.0

// Package processes repeats some of the simulator's scenarios without
// simulation. Each member is a separate process that uses real files, TCP and
// real time.
package processes
