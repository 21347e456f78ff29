// SPDX-License-Identifier: Apache-2.0

// Package libtest tests zkgocron and zkkoanf against the real gocron and koanf
// libraries. It is a separate module, so that the root module does not depend
// on those libraries.
package libtest
