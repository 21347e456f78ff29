// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"context"
	"errors"
	"net"
	"syscall"
	"testing"
)

func TestWindowsErrorsMatchTheUsualConstants(t *testing.T) {
	for errno, want := range map[syscall.Errno]error{
		10061: syscall.ECONNREFUSED, 10054: syscall.ECONNRESET, 10049: syscall.EADDRNOTAVAIL, 10047: syscall.EAFNOSUPPORT,
	} {
		err := error(&net.OpError{Op: "dial", Net: "tcp", Err: errno})
		if got := normalize("windows", err); !errors.Is(got, want) || !errors.Is(got, err) || got.Error() != err.Error() {
			t.Errorf("got %v, want the same error, which also matches %q", got, want)
		}
		if got := normalize("linux", err); got != err {
			t.Errorf("got %v, want the error unchanged", got)
		}
	}
	if got := normalize("windows", net.ErrClosed); got != net.ErrClosed {
		t.Errorf("got %v, want net.ErrClosed unchanged", got)
	}
}

func TestRefusalIsECONNREFUSED(t *testing.T) {
	l, err := Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	for name, dial := range map[string]func(context.Context, string) (net.Conn, error){"Dial": Dial, "DialClient": DialClient} {
		if _, err := dial(t.Context(), l.Addr().String()); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("%s: got %v, want ECONNREFUSED", name, err)
		}
	}
}
