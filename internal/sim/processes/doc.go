// SPDX-License-Identifier: Apache-2.0

// Package processes repeats some of the simulator's situations in real time, with a
// process for each member, files and TCP.
package processes
