// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"math/big"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// testCA is a CA in memory.
type testCA struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pool *x509.CertPool
}

var bothUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}

// Certificates are valid in the years of synctest bubbles, too.
var validFrom, validTo = time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)

// sign makes a certificate from template. With a nil parent it is self-signed.
func sign(t testing.TB, parent *testCA, template *x509.Certificate) *testCA {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template.SerialNumber = big.NewInt(time.Now().UnixNano())
	if template.NotBefore.IsZero() {
		template.NotBefore = validFrom
	}
	if template.NotAfter.IsZero() {
		template.NotAfter = validTo
	}
	signer := &testCA{cert: template, key: key}
	if parent != nil {
		signer = parent
	}
	der, err := x509.CreateCertificate(rand.Reader, template, signer.cert, &key.PublicKey, signer.key)
	must(t, err)
	cert, err := x509.ParseCertificate(der)
	must(t, err)
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	return &testCA{cert: cert, key: key, pool: pool}
}

func caTemplate(name string) *x509.Certificate {
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
}

func newCA(t testing.TB) *testCA { return sign(t, nil, caTemplate("authority")) }

// issue makes a member's certificate; change may alter its template.
func (a *testCA) issue(t testing.TB, id string, change func(*x509.Certificate)) tls.Certificate {
	t.Helper()
	template := &x509.Certificate{Subject: pkix.Name{CommonName: id}, DNSNames: []string{id}, ExtKeyUsage: bothUsages}
	if change != nil {
		change(template)
	}
	leaf := sign(t, a, template)
	return tls.Certificate{Certificate: [][]byte{leaf.cert.Raw}, PrivateKey: leaf.key}
}

func (a *testCA) config(t testing.TB, id string) *tls.Config {
	t.Helper()
	return &tls.Config{Certificates: []tls.Certificate{a.issue(t, id, nil)}, RootCAs: a.pool}
}

func (a *testCA) transport(t testing.TB, id string) *Transport {
	t.Helper()
	return newTLS(t, a.config(t, id))
}

func newTLS(t testing.TB, cfg *tls.Config) *Transport {
	t.Helper()
	tr, err := TLS("127.0.0.1:0", cfg)
	must(t, err)
	t.Cleanup(func() { tr.Close() })
	return tr
}

func state(t testing.TB, c net.Conn) tls.ConnectionState {
	t.Helper()
	s, ok := c.(interface{ ConnectionState() tls.ConnectionState })
	if !ok {
		t.Fatalf("%T has no ConnectionState", c)
	}
	return s.ConnectionState()
}

func TestTLSAuthenticatesBothEnds(t *testing.T) {
	ca := newCA(t)
	a, b := ca.transport(t, "a"), ca.transport(t, "b")
	type result struct {
		conn net.Conn
		err  error
	}
	taken := make(chan result)
	go func() { c, err := a.Accept(); taken <- result{c, err} }()
	out, err := b.Dial(t.Context(), a.Addr())
	must(t, err)
	in := <-taken
	must(t, in.err)
	for id, c := range map[string]net.Conn{"a": out, "b": in.conn} {
		s := state(t, c)
		if s.Version != tls.VersionTLS13 || !s.HandshakeComplete || s.PeerCertificates[0].DNSNames[0] != id {
			t.Errorf("%s: version %x, complete %v, %v; want a complete TLS 1.3 handshake with that name", id, s.Version, s.HandshakeComplete, s.PeerCertificates[0].DNSNames)
		}
	}
	must(t, out.Close())
	wantClosed(t, in.conn)
}

func TestTLSRefusesIncompleteConfig(t *testing.T) {
	ca := newCA(t)
	mine := []tls.Certificate{ca.issue(t, "a", nil)}
	get := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &mine[0], nil }
	getClient := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &mine[0], nil }
	for name, cfg := range map[string]*tls.Config{
		"nil":                      nil,
		"no authority":             {Certificates: mine},
		"no certificate":           {RootCAs: ca.pool},
		"no certificate to dial":   {RootCAs: ca.pool, GetCertificate: get},
		"no certificate to accept": {RootCAs: ca.pool, GetClientCertificate: getClient},
		"no usable version":        {RootCAs: ca.pool, Certificates: mine, MaxVersion: tls.VersionTLS12},
	} {
		if tr, err := TLS("127.0.0.1:0", cfg); !errors.Is(err, ErrConfig) || tr != nil {
			t.Errorf("%s: got %v, want ErrConfig", name, err)
		}
	}
	for name, cfg := range map[string]*tls.Config{
		"RootCAs":   {Certificates: mine, RootCAs: ca.pool},
		"ClientCAs": {Certificates: mine, ClientCAs: ca.pool},
		"callbacks": {GetCertificate: get, GetClientCertificate: getClient, RootCAs: ca.pool, ClientCAs: ca.pool},
	} {
		t.Run(name, func(t *testing.T) {
			tr := echo(t, newTLS(t, cfg))
			talk(t, tr, tr.Addr())
		})
	}
}

// The caller's configuration is copied, and not modified.
func TestTLSConfigIsCopied(t *testing.T) {
	ca := newCA(t)
	cfg := ca.config(t, "a")
	cfg.VerifyConnection = func(tls.ConnectionState) error { return nil }
	a := echo(t, newTLS(t, cfg))
	if cfg.InsecureSkipVerify || cfg.ClientAuth != tls.NoClientCert || cfg.MinVersion != 0 || cfg.ClientCAs != nil {
		t.Error("the caller's tls.Config was changed, want it untouched")
	}
	cfg.RootCAs, cfg.Certificates, cfg.Time = nil, nil, func() time.Time { return time.Time{} }
	cfg.VerifyConnection = func(tls.ConnectionState) error { return errors.New("changed") }
	talk(t, a, a.Addr())
}

// A certificate that is invalid in one role is refused in both.
func TestTLSRefusesInvalidCertificates(t *testing.T) {
	ca, other := newCA(t), newCA(t)
	a := echo(t, ca.transport(t, "a"))
	middle := sign(t, other, caTemplate("between"))
	withUsage := func(u ...x509.ExtKeyUsage) func(*x509.Certificate) {
		return func(c *x509.Certificate) { c.ExtKeyUsage = u }
	}
	for name, peer := range map[string]struct {
		cert              tls.Certificate
		dialler, acceptor bool // in which role it passes
	}{
		"a good certificate":        {cert: ca.issue(t, "b", nil), dialler: true, acceptor: true},
		"a stranger's":              {cert: other.issue(t, "b", nil)},
		"one below a stranger's":    {cert: middle.issue(t, "b", nil)},
		"one that has expired":      {cert: ca.issue(t, "b", func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })},
		"one that is not valid yet": {cert: ca.issue(t, "b", func(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Hour) })},
		"one for clients only":      {cert: ca.issue(t, "b", withUsage(x509.ExtKeyUsageClientAuth)), dialler: true},
		"one for servers only":      {cert: ca.issue(t, "b", withUsage(x509.ExtKeyUsageServerAuth)), acceptor: true},
		"one for something else":    {cert: ca.issue(t, "b", withUsage(x509.ExtKeyUsageCodeSigning))},
	} {
		t.Run(name, func(t *testing.T) {
			if err := tryDial(t, a.Addr(), &tls.Config{Certificates: []tls.Certificate{peer.cert}}); (err == nil) != peer.dialler {
				t.Errorf("presented by the dialer: %v, want accepted: %t", err, peer.dialler)
			}
			them := echo(t, newTLS(t, &tls.Config{Certificates: []tls.Certificate{peer.cert}, RootCAs: ca.pool}))
			c, err := a.Dial(t.Context(), them.Addr())
			if (err == nil) != peer.acceptor {
				t.Errorf("presented by the listener: %v, want accepted: %t", err, peer.acceptor)
			}
			if err == nil {
				wantEcho(t, c)
			} else if _, ok := errors.AsType[*tls.CertificateVerificationError](err); !ok {
				t.Errorf("got %T %v, want a CertificateVerificationError", err, err)
			}
		})
	}
	if err := tryDial(t, a.Addr(), &tls.Config{}); err == nil {
		t.Error("a peer without a certificate is accepted")
	}
	if err := tryDial(t, a.Addr(), &tls.Config{MaxVersion: tls.VersionTLS12, Certificates: []tls.Certificate{ca.issue(t, "b", nil)}}); err == nil {
		t.Error("TLS 1.2 is accepted")
	}
	talk(t, a, a.Addr())
}

// tryDial checks whether the transport at addr talks to a client with cfg. That
// client trusts any server.
func tryDial(t testing.TB, addr string, cfg *tls.Config) error {
	t.Helper()
	cfg.InsecureSkipVerify = true
	c, err := tls.Dial("tcp", addr, cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		return err
	}
	if _, err := c.Write([]byte("x")); err != nil {
		return err
	}
	_, err = c.Read(make([]byte, 1))
	return err
}

func TestTLSAcceptsIntermediateCAs(t *testing.T) {
	ca := newCA(t)
	middle := sign(t, ca, caTemplate("between"))
	cert := middle.issue(t, "b", nil)
	cert.Certificate = append(cert.Certificate, middle.cert.Raw)
	a := echo(t, ca.transport(t, "a"))
	b := echo(t, newTLS(t, &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: ca.pool}))
	talk(t, a, b.Addr())
	talk(t, b, a.Addr())
}

// No field and no callback switches authentication off.
func TestTLSCannotBeWeakened(t *testing.T) {
	ca, other := newCA(t), newCA(t)
	weak := ca.config(t, "a")
	weak.InsecureSkipVerify, weak.ClientAuth, weak.MinVersion = true, tls.NoClientCert, tls.VersionTLS10
	weak.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return &tls.Config{Certificates: weak.Certificates}, nil
	}
	weak.VerifyPeerCertificate = func([][]byte, [][]*x509.Certificate) error { return nil }
	weak.VerifyConnection = func(tls.ConnectionState) error { return nil }
	a, stranger := echo(t, newTLS(t, weak)), echo(t, other.transport(t, "b"))
	if _, err := a.Dial(t.Context(), stranger.Addr()); err == nil {
		t.Error("an unknown server was trusted")
	}
	if err := tryDial(t, a.Addr(), &tls.Config{}); err == nil {
		t.Error("a peer without a certificate is accepted")
	}
	if err := tryDial(t, a.Addr(), other.config(t, "b")); err == nil {
		t.Error("an unknown client was trusted")
	}
	if err := tryDial(t, a.Addr(), &tls.Config{MaxVersion: tls.VersionTLS12, Certificates: weak.Certificates}); err == nil {
		t.Error("TLS 1.2 is accepted")
	}
	talk(t, a, a.Addr())
}

// A configuration's own verification callbacks run in both roles.
func TestTLSRunsCustomVerification(t *testing.T) {
	ca := newCA(t)
	var calls atomic.Int32
	picky := ca.config(t, "a")
	picky.VerifyConnection = func(s tls.ConnectionState) error {
		calls.Add(1)
		if s.PeerCertificates[0].DNSNames[0] == "b" {
			return errors.New("not b")
		}
		return nil
	}
	a, b, c := echo(t, newTLS(t, picky)), echo(t, ca.transport(t, "b")), echo(t, ca.transport(t, "c"))
	if _, err := a.Dial(t.Context(), b.Addr()); err == nil {
		t.Error("dialled b, want an error")
	}
	in, err := b.Dial(t.Context(), a.Addr())
	if err == nil {
		_, err = in.Read(make([]byte, 1))
	}
	if err == nil {
		t.Error("accepted b, want an error")
	}
	talk(t, a, c.Addr())
	talk(t, c, a.Addr())
	if n := calls.Load(); n != 4 {
		t.Errorf("%d calls, want 4", n)
	}
}

// Certificates and client CAs can change while the transport runs.
func TestTLSCertificatesRotate(t *testing.T) {
	old, next := newCA(t), newCA(t)
	both := x509.NewCertPool()
	both.AddCert(old.cert)
	both.AddCert(next.cert)
	var cert atomic.Pointer[tls.Certificate]
	var clients atomic.Pointer[x509.CertPool]
	first, second := old.issue(t, "a", nil), next.issue(t, "a", nil)
	cert.Store(&first)
	clients.Store(old.pool)
	cfg := &tls.Config{
		RootCAs:              both,
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return cert.Load(), nil },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert.Load(), nil },
	}
	cfg.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		c := cfg.Clone()
		c.ClientCAs = clients.Load()
		return c, nil
	}
	a := echo(t, newTLS(t, cfg))
	issuedBy := func(c net.Conn, by *testCA) {
		t.Helper()
		if got := state(t, c).PeerCertificates[0].CheckSignatureFrom(by.cert); got != nil {
			t.Errorf("got %v, want a certificate that this CA has signed", got)
		}
	}
	issuedBy(talk(t, a, a.Addr()), old)
	cert.Store(&second)
	if err := tryDial(t, a.Addr(), &tls.Config{Certificates: []tls.Certificate{second}}); err == nil {
		t.Error("the new CA is already trusted")
	}
	clients.Store(next.pool)
	issuedBy(talk(t, a, a.Addr()), next)
	if err := tryDial(t, a.Addr(), &tls.Config{Certificates: []tls.Certificate{first}}); err == nil {
		t.Error("the old CA is still trusted")
	}
}

// A new configuration applies to new connections in both roles. An invalid one is
// ignored, and open connections stay open.
func TestTLSFuncAppliesToNewConnections(t *testing.T) {
	old, next := newCA(t), newCA(t)
	synctest.Test(t, func(t *testing.T) {
		var asked atomic.Int32
		var now atomic.Pointer[tls.Config]
		config := func() (*tls.Config, error) {
			asked.Add(1)
			if cfg := now.Load(); cfg != nil {
				return cfg, nil
			}
			return nil, errors.New("no file")
		}
		server, client, err := splitConfig(old.config(t, "a"))
		must(t, err)
		p := newPipes()
		a := wrap(p, p.dial, defaultLimits)
		a.renewal = &renewal{config: config, loaded: time.Now()}
		echo(t, a.secure(server, client))
		issuedBy := func(by *testCA) net.Conn {
			t.Helper()
			c := talk(t, a, "itself")
			must(t, state(t, c).PeerCertificates[0].CheckSignatureFrom(by.cert))
			return c
		}
		first := issuedBy(old)
		now.Store(next.config(t, "a"))
		issuedBy(old).Close()
		if n := asked.Load(); n != 0 {
			t.Errorf("asked %d times within a second, want 0", n)
		}
		time.Sleep(renewEvery)
		a.currentRoles() // otherwise one end of the next connection reloads, and the other uses the old configuration
		issuedBy(next).Close()
		for _, bad := range []*tls.Config{nil, {}} {
			now.Store(bad)
			time.Sleep(renewEvery)
			issuedBy(next).Close()
		}
		if n := asked.Load(); n != 3 {
			t.Errorf("asked %d times, want 3", n)
		}
		wantEcho(t, first)
		first.Close()
	})

	if _, err := TLSFunc(":0", func() (*tls.Config, error) { return nil, io.EOF }); err != io.EOF {
		t.Error(err)
	}
	if _, err := TLSFunc(":0", func() (*tls.Config, error) { return &tls.Config{}, nil }); !errors.Is(err, ErrConfig) {
		t.Error(err)
	}
	cfg := old.config(t, "a")
	a, err := TLSFunc("127.0.0.1:0", func() (*tls.Config, error) { return cfg, nil })
	must(t, err)
	talk(t, echo(t, a), a.Addr()).Close()
}

// Config.Time decides what has expired, for both ends.
func TestTLSExpiryUsesConfigTime(t *testing.T) {
	then := time.Date(2001, 2, 3, 0, 0, 0, 0, time.UTC)
	ca := newCA(t)
	cert := ca.issue(t, "a", func(c *x509.Certificate) { c.NotBefore, c.NotAfter = then, then.Add(time.Hour) })
	cfg := &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: ca.pool}
	now := echo(t, newTLS(t, cfg))
	cfg.Time = func() time.Time { return then.Add(time.Minute) }
	past := echo(t, newTLS(t, cfg))
	talk(t, past, past.Addr())
	if _, err := now.Dial(t.Context(), past.Addr()); err == nil {
		t.Error("an expired certificate was accepted from the listener")
	}
	if err := tryDial(t, now.Addr(), &tls.Config{Certificates: []tls.Certificate{cert}}); err == nil {
		t.Error("an expired certificate was accepted from the dialer")
	}
}

// Both ends learn why a handshake fails. A certificate is presented even if the
// peer will refuse it, and a peer without TLS learns that this end uses it.
func TestTLSFailuresAreReportedToBothEnds(t *testing.T) {
	ca, other := newCA(t), sign(t, nil, caTemplate("another authority"))
	a := echo(t, ca.transport(t, "a"))
	refused := make(chan error, 1)
	a.OnFailedHandshake(func(addr string, err error) {
		if !strings.HasPrefix(addr, "127.0.0.1:") {
			t.Errorf("from %s, want 127.0.0.1", addr)
		}
		refused <- err
	})

	cfg := other.config(t, "b")
	cfg.RootCAs = ca.pool // so that a is the one to refuse
	c, err := newTLS(t, cfg).Dial(t.Context(), a.Addr())
	must(t, err)
	if _, err = c.Read(make([]byte, 1)); err == nil || !strings.Contains(err.Error(), "unknown certificate authority") {
		t.Errorf("the dialer got %v, want an error with %q", err, "unknown certificate authority")
	}
	if err := <-refused; !errors.As(err, new(x509.UnknownAuthorityError)) {
		t.Errorf("the listener got %v, want an x509.UnknownAuthorityError", err)
	}

	plain := newTCP(t)
	defer plain.Close()
	c, err = plain.Dial(t.Context(), a.Addr())
	must(t, err)
	_, err = c.Write([]byte("mntr is no TLS"))
	must(t, err)
	if reply, _ := io.ReadAll(c); !bytes.Equal(reply, alertUnexpected) {
		t.Errorf("a peer without TLS got %q, want the alert %q", reply, alertUnexpected)
	}
	if err := <-refused; !errors.As(err, new(tls.RecordHeaderError)) {
		t.Errorf("the listener got %v, want a tls.RecordHeaderError", err)
	}
	talk(t, a, a.Addr())

	go func() {
		if s, err := plain.Accept(); err == nil {
			s.Read(make([]byte, 1<<16)) // read it all, or the peer sees a reset
			s.Close()
		}
	}()
	if _, err := a.Dial(t.Context(), plain.Addr()); !errors.Is(err, io.EOF) || !strings.Contains(err.Error(), "may have no secret") {
		t.Errorf("a dial to a member without TLS got %v, want io.EOF with %q", err, "may have no secret")
	}
}

// Connections that already use TLS keep their ConnectionState through Wrap.
func TestWrapShowsConnectionState(t *testing.T) {
	ca := newCA(t)
	server, client, err := splitConfig(ca.config(t, "a"))
	must(t, err)
	l, err := tls.Listen("tcp", "127.0.0.1:0", server)
	must(t, err)
	w := Wrap(l, func(ctx context.Context, addr string) (net.Conn, error) {
		return (&tls.Dialer{Config: client}).DialContext(ctx, "tcp", addr)
	})
	defer w.Close()
	done := make(chan tls.ConnectionState, 1)
	go func() {
		c, err := w.Accept()
		if err != nil {
			t.Error(err)
			close(done)
			return
		}
		done <- state(t, c) // completes the handshake
	}()
	c, err := w.Dial(t.Context(), w.Addr())
	must(t, err)
	for _, s := range []tls.ConnectionState{state(t, c), <-done} {
		if !s.HandshakeComplete || len(s.PeerCertificates) == 0 || s.PeerCertificates[0].DNSNames[0] != "a" {
			t.Errorf("got %+v, want a complete handshake with the certificate of a", s)
		}
	}
	must(t, c.(interface{ HandshakeContext(context.Context) error }).HandshakeContext(t.Context()))
	if opened(w) != 2 {
		t.Errorf("%d connections are tracked, want 2", opened(w))
	}
}

// pipeTLS is a transport in a bubble.
func pipeTLS(t testing.TB, cfg *tls.Config, lim limits) (*Transport, *pipes) {
	t.Helper()
	server, client, err := splitConfig(cfg)
	must(t, err)
	p := newPipes()
	return echo(t, wrap(p, p.dial, lim).secure(server, client)), p
}

// A peer that is stuck in the handshake delays nobody, and is dropped after 5
// seconds.
func TestTLSStuckHandshakesTimeOut(t *testing.T) {
	ca := newCA(t)
	synctest.Test(t, func(t *testing.T) {
		a, p := pipeTLS(t, ca.config(t, "a"), defaultLimits)
		began := time.Now()
		var stuck []net.Conn
		for range maxHandshakes - 1 {
			c, err := p.dial(t.Context(), "")
			must(t, err)
			stuck = append(stuck, c)
		}
		talk(t, a, "itself").Close()
		if took := time.Since(began); took != 0 {
			t.Errorf("it took %v, want 0", took)
		}
		synctest.Wait()
		last, err := p.dial(t.Context(), "")
		must(t, err)
		stuck = append(stuck, last)
		synctest.Wait()

		// One too many is closed at once.
		more, err := p.dial(t.Context(), "")
		must(t, err)
		wantClosed(t, more)
		if took := time.Since(began); took != 0 {
			t.Errorf("it took %v, want 0", took)
		}
		for _, c := range stuck {
			wantClosed(t, c)
		}
		if took := time.Since(began); took != handshakeTimeout {
			t.Errorf("the stuck ones were there for %v, want %v", took, handshakeTimeout)
		}
		talk(t, a, "itself").Close()
	})
}

// A dial to an unresponsive peer stops after 5 seconds, when its context is
// canceled, or when the transport closes.
func TestTLSDialToSilentPeerStops(t *testing.T) {
	ca := newCA(t)
	synctest.Test(t, func(t *testing.T) {
		server, client, err := splitConfig(ca.config(t, "a"))
		must(t, err)
		mute := newPipes()
		a := wrap(newPipes(), mute.dial, defaultLimits).secure(server, client)
		var ends []net.Conn
		dial := func(ctx context.Context) <-chan error {
			done := make(chan error, 1)
			go func() { _, err := a.Dial(ctx, "mute"); done <- err }()
			c, err := mute.Accept()
			must(t, err)
			ends = append(ends, c)
			return done
		}
		began := time.Now()
		if err := <-dial(t.Context()); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != handshakeTimeout {
			t.Errorf("got %v, %v, want DeadlineExceeded after %v", err, time.Since(began), handshakeTimeout)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := dial(ctx)
		synctest.Wait()
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		done = dial(t.Context())
		synctest.Wait()
		must(t, a.Close())
		if err := <-done; err != net.ErrClosed {
			t.Error(err)
		}
		for _, c := range ends {
			c.Close()
		}
	})
}

// Close interrupts handshakes in progress, and closes connections that were not
// accepted yet.
func TestTLSCloseEndsHandshakes(t *testing.T) {
	ca := newCA(t)
	synctest.Test(t, func(t *testing.T) {
		server, client, err := splitConfig(ca.config(t, "a"))
		must(t, err)
		p := newPipes()
		a := wrap(p, p.dial, defaultLimits).secure(server, client)
		stuck, err := p.dial(t.Context(), "")
		must(t, err)
		untaken, err := a.Dial(t.Context(), "itself")
		must(t, err)
		synctest.Wait()
		began := time.Now()
		must(t, a.Close())
		wantClosed(t, stuck)
		wantClosed(t, untaken)
		if took := time.Since(began); took != 0 {
			t.Errorf("it took %v, want 0", took)
		}
		if opened(a) != 0 {
			t.Errorf("%d connections are still tracked, want 0", opened(a))
		}
	})
}

func TestChecksOfTheDiallingEndGetVerifiedChains(t *testing.T) {
	ca, errRevoked := newCA(t), errors.New("revoked")
	good, revoked, foreign := ca.transport(t, "good"), ca.transport(t, "revoked"), newCA(t).transport(t, "foreign")
	check := func(leaf []byte, chains [][]*x509.Certificate) error {
		if len(chains) != 1 || !bytes.Equal(chains[0][0].Raw, leaf) || !chains[0][1].Equal(ca.cert) {
			t.Errorf("got the chains %v, want one from the peer to the CA", chains)
		} else if chains[0][0].Subject.CommonName == "revoked" {
			return errRevoked
		}
		return nil
	}
	byPeer, byConnection := ca.config(t, "a"), ca.config(t, "a")
	byPeer.VerifyPeerCertificate = func(raw [][]byte, chains [][]*x509.Certificate) error { return check(raw[0], chains) }
	byConnection.VerifyConnection = func(s tls.ConnectionState) error { return check(s.PeerCertificates[0].Raw, s.VerifiedChains) }
	for _, cfg := range []*tls.Config{byPeer, byConnection} {
		a := newTLS(t, cfg)
		_, err := a.Dial(t.Context(), good.Addr())
		must(t, err)
		if _, err := a.Dial(t.Context(), revoked.Addr()); !errors.Is(err, errRevoked) {
			t.Errorf("got %v, want %v", err, errRevoked)
		}
		if _, err := a.Dial(t.Context(), foreign.Addr()); err == nil {
			t.Error("a peer of another CA was accepted")
		}
	}
}
