// SPDX-License-Identifier: Apache-2.0

// Package libtest tests zkgocron and zkkoanf with the real libraries. It is a
// module of its own, so that the root module does not require them.
package libtest
