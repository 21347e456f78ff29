// SPDX-License-Identifier: Apache-2.0

// Package backup reads and writes the files that hold copies of znodes, for
// members and for zkctl alike.
//
// There are two kinds of backup. A member writes a snapshot of its state. zkctl
// writes one JSON record a line, between a header and a checksum. Read takes
// both, also compressed with gzip. An export is the records alone, which people
// edit, so ParseRecords refuses whatever it would have to guess.
package backup
