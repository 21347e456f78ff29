// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
)

// A writer fills the window of a reader that has paused. Its own deadline shows
// that the kernel has not given up first.
func TestOnlyMembersGiveUpOnAPausedReader(t *testing.T) {
	testsize.LongOnly(t, "it waits for the timers of the kernel")
	for _, row := range []struct {
		name  string
		dial  func(context.Context, string) (net.Conn, error)
		allow bool
		want  error
	}{
		{"member", Dial, false, syscall.ETIMEDOUT},
		{"snapshot", Dial, true, os.ErrDeadlineExceeded},
		{"client", DialClient, false, os.ErrDeadlineExceeded},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			l, err := Listen(t.Context(), "tcp", "127.0.0.1:0")
			testkit.Must(t, err)
			defer l.Close()
			c, err := row.dial(t.Context(), l.Addr().String())
			testkit.Must(t, err)
			defer c.Close()
			paused, err := l.Accept()
			testkit.Must(t, err)
			defer paused.Close()
			if row.allow {
				AllowPauses(c)
			}
			c.SetWriteDeadline(time.Now().Add(2 * userTimeout))
			for b := make([]byte, 1<<20); err == nil; {
				_, err = c.Write(b)
			}
			if !errors.Is(err, row.want) {
				t.Errorf("got %v, want %v", err, row.want)
			}
		})
	}
}

func TestOtherConnectionsAreLeftAlone(t *testing.T) {
	near, far := net.Pipe()
	Adopt(near)
	AllowPauses(near)
	go far.Close()
	if _, err := near.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("got %v, want %v", err, io.EOF)
	}
}
