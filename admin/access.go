// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"strings"

	"github.com/zk/zk"
)

// Access is how much a caller may do. Each level includes those before it.
type Access uint8

const (
	// Read lets callers see sessions, members and metrics, and what access control
	// lists let them see.
	Read Access = iota
	// Write lets callers change znodes, within access control lists, and hold
	// locks.
	Write
	// Operate lets callers do what no access control list guards: end sessions,
	// change members, back up and restore everything.
	Operate

	// accessPublic is the access level of a route that is open to everybody.
	accessPublic Access = 255
)

// String names the level.
func (a Access) String() string {
	if a <= Operate {
		return [...]string{"read", "write", "operate"}[a]
	}
	return "unknown"
}

// Caller says who makes a request, and what they may do.
type Caller struct {
	Name string // shown in the console, in the audit log, and as the name of the caller's sessions
	// The caller's identities for access control lists; without any, the caller
	// may do what everybody may.
	Auth   []zk.Auth
	Access Access
}

var (
	errNotLocal = &zk.Error{
		Op: "http", Code: zk.ErrNoAuth,
		Err: errors.New("only local requests to localhost or a loopback address are allowed: " +
			"set Handler.Auth to allow others"),
	}
	errNoPassword = &zk.Error{
		Op: "http", Code: zk.ErrAuthFailed, Err: errors.New("a user name and a password are required"),
	}
)

// Local lets in callers from this host only. It refuses requests with a proxy's
// headers, such as X-Forwarded-For, and those that use a name under which a
// page from elsewhere could reach this host.
//
// Do not use it, not even within [Any], if a proxy, a tunnel or a service mesh
// sidecar on this host forwards to the handler. Many of them add no header, so
// all their callers look local. Use [Password] or a function of your own there.
func Local(access Access) func(*http.Request) (Caller, error) {
	return func(r *http.Request) (Caller, error) {
		if !isLocal(r) {
			return Caller{}, errNotLocal
		}
		return Caller{Name: "local", Access: access}, nil
	}
}

func isLocal(r *http.Request) bool {
	for _, name := range [...]string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-Ip", "Via"} {
		if r.Header.Get(name) != "" {
			return false
		}
	}
	if at, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok && at.Network() == "unix" {
		return true
	}
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil || !from.Addr().Unmap().IsLoopback() {
		return false
	}
	host := r.Host
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	if host == "localhost" || strings.HasSuffix(host, ".localhost") {
		return true
	}
	addr, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil && addr.Unmap().IsLoopback()
}

// Password lets in callers who give this name and password with HTTP's basic
// authentication, as c. Use it over TLS. If password is a file's text, callers may
// leave out its byte order mark and its final line ends. An empty one lets nobody in.
func Password(name, password string, c Caller) func(*http.Request) (Caller, error) {
	if c.Name == "" {
		c.Name = name
	}
	typed := cmp.Or(strings.TrimRight(strings.TrimPrefix(password, "\ufeff"), "\r\n"), password)
	want := sha256.Sum256([]byte(name + ":" + password)) // a name has no colon, see RFC 7617
	wantTyped := sha256.Sum256([]byte(name + ":" + typed))
	return func(r *http.Request) (Caller, error) {
		n, p, ok := r.BasicAuth()
		got := sha256.Sum256([]byte(n + ":" + p))
		match := subtle.ConstantTimeCompare(got[:], want[:]) | subtle.ConstantTimeCompare(got[:], wantTyped[:])
		if match != 1 || !ok || password == "" {
			return Caller{}, errNoPassword
		}
		return c, nil
	}
}

// Any asks several functions one after the other, and lets in a caller as the
// first one says that accepts it. If none does, the error is that of the last.
func Any(auth ...func(*http.Request) (Caller, error)) func(*http.Request) (Caller, error) {
	return func(r *http.Request) (c Caller, err error) {
		err = errNotLocal
		for _, let := range auth {
			if c, err = let(r); err == nil {
				return c, nil
			}
		}
		return Caller{}, err
	}
}
