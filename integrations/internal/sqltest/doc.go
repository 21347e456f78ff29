// SPDX-License-Identifier: Apache-2.0

// Package sqltest tests zksql against SQLite and against a real PostgreSQL
// server, which the tests start themselves. It is a separate module, so that
// the root module does not depend on a database driver.
//
// Build the tests with -tags libsqlite3 to link the system's SQLite library
// instead of compiling SQLite from source.
package sqltest
