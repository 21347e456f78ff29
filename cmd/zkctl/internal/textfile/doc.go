// SPDX-License-Identifier: Apache-2.0

// Package textfile reads text files that people edit by hand, such as
// configuration files and scripts. It accepts UTF-8 and UTF-16, and any style
// of line ending. If part of a file cannot be decoded, the whole file is
// rejected.
package textfile
