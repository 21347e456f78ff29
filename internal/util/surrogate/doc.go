// SPDX-License-Identifier: Apache-2.0

// Package surrogate finds the escapes in JSON that stand for only half of a
// character. encoding/json silently replaces such an escape with U+FFFD, which
// would change a znode's data. The package imports nothing else of zk.
package surrogate
