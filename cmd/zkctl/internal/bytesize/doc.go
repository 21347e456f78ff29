// SPDX-License-Identifier: Apache-2.0

// Package bytesize reads the sizes that users write, such as 2GiB.
package bytesize
