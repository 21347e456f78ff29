// SPDX-License-Identifier: Apache-2.0

// Package measure summarizes durations and sizes in histograms. Recording a
// measurement never takes a lock or allocates, so it is cheap enough for the
// write path.
package measure
