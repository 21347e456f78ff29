// SPDX-License-Identifier: Apache-2.0

package certstest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"
)

// Authority is a certificate authority for one test. It writes its PEM files to
// the temporary directory Dir. File is the path of its own certificate.
type Authority struct {
	t    TB
	Dir  string
	Cert *x509.Certificate
	key  *ecdsa.PrivateKey
	File string
}

func NewAuthority(t TB) *Authority {
	t.Helper()
	a := &Authority{t: t, Dir: t.TempDir()}
	a.File, _ = a.Issue("ca")
	return a
}

// Issue creates a certificate for name that is valid for another hour. It
// writes the certificate and its key to files, and returns their paths. The
// first certificate, which NewAuthority issues, is the authority's own.
func (a *Authority) Issue(name string) (cert, key string) {
	a.t.Helper()
	return a.IssueFor(name, time.Hour)
}

// IssueFor is like Issue, but the argument left says how long from now the
// certificate remains valid. Its validity period starts one hour in the past.
func (a *Authority) IssueFor(name string, left time.Duration) (cert, key string) {
	a.t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	a.must(err)
	c := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: name},
		DNSNames: []string{name, "localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(left),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	parent, signer := a.Cert, a.key
	if parent == nil {
		c.IsCA, c.BasicConstraintsValid, c.KeyUsage, c.ExtKeyUsage = true, true, x509.KeyUsageCertSign, nil
		parent, signer = c, k
	}
	der, err := x509.CreateCertificate(rand.Reader, c, parent, &k.PublicKey, signer)
	a.must(err)
	if a.Cert == nil {
		a.Cert, err = x509.ParseCertificate(der)
		a.must(err)
		a.key = k
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(k)
	a.must(err)
	write := func(suffix, kind string, b []byte) string {
		file := filepath.Join(a.Dir, name+suffix)
		a.must(os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: b}), 0o600))
		return file
	}
	return write(".crt", "CERTIFICATE", der), write(".key", "PRIVATE KEY", keyDER)
}

// TB is the subset of testing.TB that an Authority uses.
type TB interface {
	Helper()
	TempDir() string
	Fatal(args ...any)
}

func (a *Authority) must(err error) {
	a.t.Helper()
	if err != nil {
		a.t.Fatal(err)
	}
}
