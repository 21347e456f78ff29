// SPDX-License-Identifier: Apache-2.0

package zkcertmagic

import (
	"reflect"
	"runtime"

	"github.com/caddyserver/certmagic"
)

// The functions of CertMagic that need more from Load than its arguments say.
// Their contexts have no mark, so only the stack shows them. If CertMagic renames
// the first, the build fails. If it renames the second, or loads from elsewhere,
// the calls become ordinary ones, and a test fails.
var (
	// renewalCheck holds the cache's lock, so every handshake may wait for it.
	renewalCheck = runtime.FuncForPC(reflect.ValueOf((*certmagic.Cache).RenewManagedCertificates).Pointer()).Name()

	// siteLoader loads a site's key, certificate and metadata, in this order.
	siteLoader = "github.com/caddyserver/certmagic.(*Config).loadCertResource"
)

// calledBy reports whether a function is among the nearest callers.
func calledBy(function string) bool {
	var callers [32]uintptr // enough for a few wrappers around the storage
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers[:])])
	for {
		frame, more := frames.Next()
		if frame.Function == function {
			return true
		}
		if !more {
			return false
		}
	}
}
