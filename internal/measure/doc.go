// SPDX-License-Identifier: Apache-2.0

// Package measure summarizes durations and sizes in histograms. Recording never
// takes a lock or allocates, so it is safe on the path of a write.
package measure
