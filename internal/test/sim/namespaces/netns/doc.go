// SPDX-License-Identifier: Apache-2.0

// Package netns creates network namespaces for tests. It needs Linux, root
// privileges and the program nsenter.
package netns
