// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"net"
	"testing"

	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/internal/test/testkit"
)

func plainDial(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// Each end sets the options by itself, since the other may be of an earlier
// release. A program's own listener and dial function keep theirs.
func TestOnlyOurOwnSocketsGetTheOptions(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	ours, theirs := newTCP(t), Wrap(l, plainDial)
	defer ours.Close()
	defer theirs.Close()
	for _, c := range []struct {
		name              string
		from, to          *Transport
		dialled, accepted testkit.SocketOptions
	}{
		{"to a program's listener", ours, theirs, testkit.MemberSocket, testkit.ClientSocket},
		{"from a program's dial", theirs, ours, testkit.ClientSocket, testkit.AcceptedSocket},
		{"between a program's own", theirs, theirs, testkit.PlainSocket, testkit.PlainSocket},
	} {
		dialled, err := c.from.Dial(t.Context(), c.to.Addr())
		must(t, err)
		accepted, err := c.to.Accept()
		must(t, err)
		testkit.WantSocket(t, "dialled "+c.name, dialled, c.dialled)
		testkit.WantSocket(t, "accepted "+c.name, accepted, c.accepted)
	}
}

func TestAllowPausesReachesTheSocketBelowTLS(t *testing.T) {
	tr, err := NewSecret().Listen("a", "127.0.0.1:0")
	must(t, err)
	defer tr.Close()
	c, err := tr.Dial(t.Context(), tr.Addr())
	must(t, err)
	want := testkit.MemberSocket
	testkit.WantSocket(t, "before", c, want)
	socket.AllowPauses(c)
	want.UserTimeout = 0
	testkit.WantSocket(t, "after", c, want)
}
