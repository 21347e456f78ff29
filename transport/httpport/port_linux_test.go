// SPDX-License-Identifier: Apache-2.0

package httpport

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/internal/test/testkit"
)

// A dial to a known IP address still names the host to HTTPS. Only the
// connections of members give up within seconds.
func TestSocketsBelowHTTPS(t *testing.T) {
	port, names := &Port{Secret: secret, ClientSecret: clientSecret}, make(chan [2]string, 2)
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		names <- [2]string{r.TLS.ServerName, r.Host}
		port.ServeHTTP(w, r)
	}))
	s.Listener.Close()
	l, err := net.Listen("tcp", "127.0.0.2:0")
	must(t, err)
	s.Listener = l
	s.StartTLS()
	defer s.Close()
	port.TLS = &tls.Config{InsecureSkipVerify: true}
	const host = "localhost" // which does not lead to ip
	ip, number, _ := net.SplitHostPort(s.Listener.Addr().String())
	ctx, addr := socket.Via(testContext(t), netip.MustParseAddr(ip)), net.JoinHostPort(host, number)
	member, err := port.Listen("member", addr)
	must(t, err)
	defer member.Close()
	clients := port.Clients()
	defer clients.Close()

	dialled, err := member.Dial(ctx, addr)
	must(t, err)
	accepted, err := member.Accept()
	must(t, err)
	testkit.WantSocket(t, "dialled by a member", dialled, testkit.MemberSocket)
	testkit.WantSocket(t, "accepted from a member", accepted, testkit.AcceptedSocket)

	dialled, err = Dialer{Secret: clientSecret, TLS: port.TLS}.Dial(ctx, addr)
	must(t, err)
	defer dialled.Close()
	accepted, err = clients.Accept()
	must(t, err)
	defer accepted.Close()
	testkit.WantSocket(t, "dialled by a client", dialled, testkit.ClientSocket)
	testkit.WantSocket(t, "accepted from a client", accepted, testkit.ClientSocket)

	for range 2 {
		if got, want := <-names, [2]string{host, addr}; got != want {
			t.Errorf("the server name and Host are %q, want %q", got, want)
		}
	}
}
