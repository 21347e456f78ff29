// SPDX-License-Identifier: Apache-2.0

// Package busyfile waits for files that another program has open, or for which
// the process has no descriptor, and names them independently of its directory.
//
// Windows refuses to rename or remove an open file, and often to open it. Virus
// scanners, indexers and backups look at every new file for a moment. On other
// systems Retry makes each call once.
package busyfile
