// SPDX-License-Identifier: Apache-2.0

// Package textfile reads files that people write, however their editor has
// saved them. A file is decoded completely or rejected.
package textfile
