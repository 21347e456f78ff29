// SPDX-License-Identifier: Apache-2.0

// Package certstest issues certificates for tests.
package certstest
