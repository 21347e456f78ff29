// SPDX-License-Identifier: Apache-2.0

package zkcertmagic

import (
	"reflect"
	"runtime"

	"github.com/caddyserver/certmagic"
)

// Load behaves differently when it is called by one of these two CertMagic
// functions. Nothing in Load's arguments or context identifies the caller, so
// Load looks for these names on the call stack.
//
// A later version of CertMagic could make these names wrong. If the function
// that renewalCheck refers to is renamed, this package no longer compiles. The
// compiler cannot notice if the function that siteLoader refers to is renamed,
// or if CertMagic calls Load from somewhere else. Load then treats those calls
// like any other, and a test of this package fails.
var (
	// renewalCheck is CertMagic's periodic check for certificates to renew. It
	// calls Load while holding the certificate cache's lock, so a slow Load can
	// block every TLS handshake.
	renewalCheck = runtime.FuncForPC(reflect.ValueOf((*certmagic.Cache).RenewManagedCertificates).Pointer()).Name()

	// siteLoader is the CertMagic function that loads a site's private key,
	// certificate and metadata, in this order, with one call to Load each.
	siteLoader = "github.com/caddyserver/certmagic.(*Config).loadCertResource"
)

// calledBy reports whether the named function is among the 32 innermost frames
// of the call stack.
func calledBy(function string) bool {
	var callers [32]uintptr // deep enough for a few wrappers around the Storage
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
