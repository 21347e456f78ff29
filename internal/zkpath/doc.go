// SPDX-License-Identifier: Apache-2.0

// Package zkpath validates, joins, splits and orders the paths of znodes. The
// state depends on it, so no result for a valid path may ever change.
package zkpath
