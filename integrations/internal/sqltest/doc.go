// SPDX-License-Identifier: Apache-2.0

// Package sqltest tests zksql with a real PostgreSQL, which it starts, and with
// SQLite. It is a module of its own, so that the root module requires no driver.
//
// With -tags libsqlite3 it links the system's SQLite, and need not compile one.
package sqltest
