// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"net"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// testCA signs certificates for these tests.
type testCA struct {
	t    *testing.T
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pool *x509.CertPool
	next int64
}

func newTestCA(t *testing.T) *testCA {
	t.Helper()
	a := &testCA{t: t, pool: x509.NewCertPool()}
	var err error
	a.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	der := a.sign(pkix.Name{CommonName: "authority"}, &a.key.PublicKey)
	a.cert, err = x509.ParseCertificate(der)
	must(t, err)
	a.pool.AddCert(a.cert)
	return a
}

func (a *testCA) sign(name pkix.Name, key *ecdsa.PublicKey) []byte {
	a.t.Helper()
	a.next++
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(a.next), Subject: name, NotBefore: time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(time.Hour),
		BasicConstraintsValid: true, IsCA: a.cert == nil,
		KeyUsage:    x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	parent := a.cert
	if parent == nil {
		parent = tmpl
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, parent, key, a.key)
	must(a.t, err)
	return der
}

func (a *testCA) issue(name pkix.Name) tls.Certificate {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(a.t, err)
	return tls.Certificate{Certificate: [][]byte{a.sign(name, &key.PublicKey)}, PrivateKey: key}
}

func (a *testCA) serverConfig() *tls.Config {
	return &tls.Config{Certificates: []tls.Certificate{a.issue(pkix.Name{CommonName: "server"})}}
}

func (a *testCA) dial(t *testing.T, addr string, certs ...tls.Certificate) (*rawClient, error) {
	t.Helper()
	nc, err := tls.DialWithDialer(&net.Dialer{Timeout: waitLimit}, "tcp", addr,
		&tls.Config{RootCAs: a.pool, Certificates: certs})
	if err != nil {
		return nil, err
	}
	return newRawClient(t, nc), nil
}

// Clients speak TLS on a separate or a shared port. A certificate is an
// identity, and sessions move between ports (WP-50 to WP-52, DM-109, DM-112).
func TestTLSCertificateIsAnIdentity(t *testing.T) {
	m := member(t, zk.Config{})
	a := newTestCA(t)
	name := pkix.Name{CommonName: "alice, or so", Organization: []string{"Example"}, Country: []string{"CH"}}
	alice := a.issue(name)
	const dn = `CN=alice\, or so,O=Example,C=CH`
	cfg := &tls.Config{
		Certificates: []tls.Certificate{a.issue(pkix.Name{CommonName: "server"})},
		ClientAuth:   tls.VerifyClientCertIfGiven, ClientCAs: a.pool,
	}
	s := &Server{Member: m, TLS: cfg, Words: []string{"ruok", "conf"}, OnePort: true}
	secure := serveOn(t, s, s.ServeTLS)
	both := serve(t, s)
	plain, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	own := &Server{Member: m, Logger: s.Logger} // a listener that does its own TLS handshake
	wrapped := serveOn(t, own, func(l net.Listener) error { plain.Close(); return own.Serve(tls.NewListener(l, cfg)) })

	connect := func(c *rawClient, q zkproto.ConnectRequest) *rawClient {
		t.Helper()
		q.Timeout, q.HasReadOnly = 10_000, true
		if !c.connect(q) || c.session == 0 {
			t.Fatal("the connect request got no session, want one")
		}
		return c
	}
	who := func(c *rawClient) map[string]string {
		p := c.want(0, zkproto.OpWhoAmI, nil)
		ids := map[string]string{}
		for range p.Count(8) {
			scheme := p.Text()
			ids[scheme] = p.Text()
		}
		return ids
	}
	var first *rawClient
	for what, addr := range map[string]string{
		"its own port": secure, "the port for both": both, "a TLS listener": wrapped,
	} {
		c, err := a.dial(t, addr, alice)
		must(t, err)
		connect(c, zkproto.ConnectRequest{})
		if ids := who(c); ids["x509"] != dn || ids["ip"] != "127.0.0.1" {
			t.Errorf("%s: identities %v, want x509 %q and ip 127.0.0.1", what, ids, dn)
		}
		c.want(0, zkproto.OpCreate, createBody("/"+what, "", 1))
		if first == nil {
			first = c
		}
	}
	// Without a certificate, or in plain text, nobody is alice.
	first.want(0, zkproto.OpCreate, createACL("/alice", []zk.ACL{{Perm: 31, Scheme: "x509", ID: dn}}, 0))
	anybody, err := a.dial(t, secure)
	must(t, err)
	connect(anybody, zkproto.ConnectRequest{})
	for _, c := range []*rawClient{anybody, open(t, both)} {
		if ids := who(c); ids["x509"] != "" {
			t.Errorf("identities %v, want no x509", ids)
		}
		c.want(zk.ErrNoAuth, zkproto.OpGetData, pathWatch("/alice", false))
	}
	first.want(0, zkproto.OpGetData, pathWatch("/alice", false))
	// A session moves from one port to the other; identities belong to the
	// connection (DM-112).
	moved := connect(dial(t, both), zkproto.ConnectRequest{Session: first.session, Password: first.password})
	moved.want(zk.ErrNoAuth, zkproto.OpGetData, pathWatch("/alice", false))
	first.wantClosed()
	// Words work on both (WP-51); plain text on the TLS port does not.
	w, err := a.dial(t, both)
	must(t, err)
	if got := w.word("ruok"); got != "imok" {
		t.Errorf("ruok: %q, want %q", got, "imok")
	}
	if got := dial(t, both).word("ruok"); got != "imok" {
		t.Errorf("ruok: %q, want %q", got, "imok")
	}
	c := dial(t, secure)
	c.write([]byte("ruok"))
	c.wantClosed()
	// An untrusted certificate is refused.
	stranger := newTestCA(t).issue(name)
	if c, err := a.dial(t, secure, stranger); err == nil {
		c.nc.Write(make([]byte, 8))
		c.wantClosed()
	}
	eventually(t, "both are counted", func() bool { return s.Stats().RuleBreakers == 2 })
}

// The number of concurrent TLS handshakes is limited. Established connections
// are served meanwhile, and a slot is free again when a handshake ends (WP-53).
func TestConcurrentTLSHandshakesAreBounded(t *testing.T) {
	m := member(t, zk.Config{})
	a := newTestCA(t)
	s := &Server{
		Member: m, TLS: &tls.Config{Certificates: []tls.Certificate{a.issue(pkix.Name{CommonName: "server"})}},
		Limits: Limits{Handshakes: 2},
	}
	addr := serveOn(t, s, s.ServeTLS)
	served := func() *rawClient {
		c, err := a.dial(t, addr)
		must(t, err)
		if !c.connect(zkproto.ConnectRequest{Timeout: 10_000, HasReadOnly: true}) {
			t.Fatal("the connect request got no session, want one")
		}
		return c
	}
	underWay := func(n int64) {
		eventually(t, fmt.Sprint(n, " handshakes"), func() bool { return s.stats.handshakes.Load() == n })
	}
	begin := func() *rawClient {
		c := dial(t, addr)
		c.write([]byte{tlsRecord, 3, 1}) // and no more
		return c
	}
	early := served()
	underWay(0)
	begin()
	underWay(1)
	stuck := begin()
	underWay(2)
	refused := int64(0)
	costsNoMore(t, func() {
		begin().wantClosed()
		refused++
		if s.Stats().Rejected != refused {
			t.Errorf("%d rejected, of %d; want all", s.Stats().Rejected, refused)
		}
		early.want(0, zkproto.OpPing, nil)
	}, func() {
		stuck.nc.Close()
		underWay(1)
		served().nc.Close()
		stuck = begin()
		underWay(2)
	})
}

// Each reply has its own TLS record, even in a batch. A client that polls its
// socket would miss a second frame in a record.
func TestEachFrameHasItsOwnTLSRecord(t *testing.T) {
	m := member(t, zk.Config{})
	a := newTestCA(t)
	cfg := &tls.Config{Certificates: []tls.Certificate{a.issue(pkix.Name{CommonName: "server"})}}
	s := &Server{Member: m, TLS: cfg}
	nc, err := tls.Dial("tcp", serveOn(t, s, s.ServeTLS), &tls.Config{RootCAs: a.pool})
	must(t, err)
	c := newRawClient(t, nc)
	if !c.connect(zkproto.ConnectRequest{Timeout: 10_000, HasReadOnly: true}) {
		t.Fatal("the connect request got no session, want one")
	}
	const n = 50
	var pings []byte
	for range n {
		pings = append(pings, 0, 0, 0, 8, 0xff, 0xff, 0xff, 0xfe, 0, 0, 0, 11)
	}
	_, err = nc.Write(pings)
	must(t, err)
	for range n {
		b := make([]byte, 4096)
		must(t, nc.SetReadDeadline(time.Now().Add(waitLimit)))
		got, err := nc.Read(b) // of one record
		must(t, err)
		if got != 4+zkproto.ReplyHeaderSize {
			t.Fatalf("a record of %d bytes, want %d", got, 4+zkproto.ReplyHeaderSize)
		}
	}
}
