// SPDX-License-Identifier: Apache-2.0

// Package cas changes the data of a znode by compare-and-set, fairly among
// concurrent writers.
package cas
