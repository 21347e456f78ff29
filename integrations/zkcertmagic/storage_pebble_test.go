// SPDX-License-Identifier: Apache-2.0

package zkcertmagic_test

import (
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"go.uber.org/zap"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkcertmagic"
	"github.com/zk/zk/internal/test/testkit/adaptertest"
	"github.com/zk/zk/internal/test/testproc"
)

func TestMain(m *testing.M) {
	certmagic.DefaultACME.CA, certmagic.DefaultACME.TestCA = "", "" // not Let's Encrypt
	certmagic.DefaultACME.HTTPProxy = func(*http.Request) (*url.URL, error) { return nil, nil }
	testproc.RunRole()
	m.Run()
}

// subject is an address, so that nobody has a name to resolve.
const subject = "127.0.0.1"

// pebble is an ACME CA. It never answers the first order.
type pebble struct {
	*httptest.Server
	resolver      string // has no answers
	challengePort int
	ordered       chan struct{} // closed by the first order
	killed        chan struct{} // the other orders wait for it

	accounts, orders, certificates atomic.Int32
}

func startPebble(t *testing.T) *pebble {
	t.Setenv("PEBBLE_VA_NOSLEEP", "1")
	t.Setenv("PEBBLE_WFE_NONCEREJECT", "0")
	resolver, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { resolver.Close() })
	p := &pebble{resolver: resolver.Addr().String(), ordered: make(chan struct{}), killed: make(chan struct{})}
	p.challengePort, err = testproc.FreePort(subject)
	must(t, err)

	logger, store := log.New(io.Discard, "", 0), db.NewMemoryStore()
	authority := ca.New(logger, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {}})
	validator := va.New(logger, p.challengePort, p.challengePort, false, p.resolver, store)
	front := wfe.New(logger, store, validator, authority, []string{"ca.test"}, false, false, 0, 0)
	acme := front.Handler()
	p.Server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/sign-me-up":
			p.accounts.Add(1)
		case strings.HasPrefix(r.URL.Path, "/finalize-order/"):
			p.certificates.Add(1)
		case r.URL.Path == "/order-plz" && p.orders.Add(1) == 1:
			close(p.ordered)
			io.Copy(io.Discard, r.Body) // so that the server notices the end of the connection
			<-r.Context().Done()
			return
		case r.URL.Path == "/order-plz":
			select {
			case <-p.killed:
			case <-t.Context().Done():
			}
		}
		acme.ServeHTTP(w, r)
	}))
	t.Cleanup(p.Close)
	return p
}

// instance describes a process with a member and a CertMagic.
type instance struct {
	Self          zk.Peer
	Peers         []zk.Peer
	Dir           string
	Timeout       time.Duration
	CA, Resolver  string
	CACert        []byte
	ChallengePort int
	Answers       bool // the challenges of all instances
}

// announced prints when it is about to wait for a certificate's lock.
type announced struct{ *zkcertmagic.Storage }

func (s announced) Lock(ctx context.Context, name string) error {
	if strings.HasPrefix(name, "issue_cert_") {
		fmt.Println("locking")
	}
	return s.Storage.Lock(ctx, name)
}

// instanceCommand runs a member. After a byte on its input it manages the
// certificate, and prints its serial number.
var instanceCommand = testproc.Role("instance", func(in instance) error {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{
		ID: in.Self.ID, Addr: in.Self.Addr, Peers: in.Peers, Dir: in.Dir, SessionTimeout: in.Timeout, Auth: adaptertest.Auth(),
	})
	if err != nil {
		return err
	}
	caCert, err := x509.ParseCertificate(in.CACert)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AddCert(caCert)
	var issuer *certmagic.ACMEIssuer
	cfg, _ := newConfig(announced{zkcertmagic.New(m, root)}, zap.Must(zap.NewProduction()), func(cfg *certmagic.Config) certmagic.Issuer {
		issuer = certmagic.NewACMEIssuer(cfg, certmagic.ACMEIssuer{
			CA: in.CA, TestCA: in.CA, Resolver: in.Resolver, TrustedRoots: roots, Email: "ops@example.test", Agreed: true,
			ListenHost: subject, AltHTTPPort: in.ChallengePort, DisableTLSALPNChallenge: true,
		})
		return issuer
	})
	if in.Answers {
		l, err := net.Listen("tcp", fmt.Sprint(subject, ":", in.ChallengePort))
		if err != nil {
			return err
		}
		go http.Serve(l, issuer.HTTPChallengeHandler(http.NotFoundHandler()))
	}
	if _, err := os.Stdin.Read(make([]byte, 1)); err != nil {
		return err
	}
	if err := cfg.ManageSync(ctx, []string{subject}); err != nil {
		return err
	}
	cert, err := cfg.CacheManagedCertificate(ctx, subject) // fails unless the private key matches
	if err != nil {
		return err
	}
	fmt.Println("serial", cert.Leaf.SerialNumber)
	<-m.Done()
	return m.Err()
})

// start starts an instance, and returns a function that lets it manage the
// certificate.
func (in instance) start(t *testing.T) (_ *testproc.Process, manage func()) {
	r, w, err := os.Pipe()
	must(t, err)
	defer r.Close()
	t.Cleanup(func() { w.Close() })
	cmd := instanceCommand(in)
	cmd.Stdin = r
	return testproc.Start(t, cmd), func() { fmt.Fprintln(w) }
}

// Instance 0 is killed while it has the lock and waits for the CA. Instance 1
// takes over, and instance 2 answers its challenge.
func TestThreeInstancesGetOneCertificateOnce(t *testing.T) {
	acme := startPebble(t)
	var peers []zk.Peer
	for i := range 3 {
		peers = append(peers, zk.Peer{ID: fmt.Sprint("i", i), Addr: testproc.FreeAddr(t), Voter: true})
	}
	var instances [3]instance
	var processes [3]*testproc.Process
	var manage [3]func()
	for i, timeout := range []time.Duration{5 * time.Second, time.Minute, time.Minute} {
		instances[i] = instance{
			Self: peers[i], Peers: peers, Dir: t.TempDir(), Timeout: timeout, Answers: i == 2, ChallengePort: acme.challengePort,
			CA: acme.URL + wfe.DirectoryPath, Resolver: acme.resolver, CACert: acme.Certificate().Raw,
		}
		processes[i], manage[i] = instances[i].start(t)
	}
	for i, p := range processes {
		manage[i]()
		if p.Line(t) != "locking" {
			t.Fatalf("instance %d takes no lock: %v", i, p)
		}
		select {
		case <-acme.ordered:
		case <-p.Done():
			t.Fatalf("the process has ended: got %v, want it to run", p)
		case <-time.After(testproc.Timeout):
			t.Fatalf("no order: %v", p)
		}
	}
	processes[0].Kill()
	close(acme.killed)
	serial := processes[1].Line(t)

	processes[0], manage[0] = instances[0].start(t)
	manage[0]()
	for _, i := range []int{0, 2} {
		if got := processes[i].Line(t); got != serial || !strings.HasPrefix(got, "serial") {
			t.Errorf("instance %d has %q, and instance 1 has %q", i, got, serial)
		}
	}
	if a, o, c := acme.accounts.Load(), acme.orders.Load(), acme.certificates.Load(); a != 1 || o != 2 || c != 1 {
		t.Errorf("%d accounts, %d orders and %d certificates; want 1, 2 and 1", a, o, c)
	}
}
