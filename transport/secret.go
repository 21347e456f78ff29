// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"net/url"
	"strings"
	"time"
)

// Certificates made from a secret do not expire, and are valid for hosts whose
// clocks are wrong: the secret alone decides which members are admitted.
var notBefore, notAfter = time.Unix(0, 0).UTC(), time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)

// Secret is a shared secret with which members authenticate each other, without
// certificates. zk.Config.Secret takes one.
//
// Several secrets may be valid at once, separated by white space. Two members
// can connect if they have one in common. To rotate a secret, first give every
// member both. When all run with them, give them only the new one. Open
// connections stay until a member restarts. A secret that begins with a byte order
// mark, as a file's text may, is valid with and without it.
//
// A secret that can be guessed is refused, with an error that matches
// ErrConfig, because an attacker who reaches a member's port can then test
// guesses offline, very many a second. Each secret must have at least 32
// characters, of two kinds among small letters, capitals and digits, and must
// not repeat itself. A long text can pass that test without being random, so
// use NewSecret, zkctl secret or openssl rand -hex 32.
type Secret string

// LogValue hides the secret from log/slog. Packages fmt and encoding/json show it,
// and so does slog if it is a field of your own struct.
func (secret Secret) LogValue() slog.Value {
	if secret == "" {
		return slog.StringValue("")
	}
	return slog.StringValue("REDACTED")
}

// Listen carries connections over TLS on addr, to and from members that have the
// secret too. id is the name of this member.
func (secret Secret) Listen(id, addr string) (*Transport, error) {
	cfg, err := secret.Config(id)
	if err != nil {
		return nil, err
	}
	return TLS(addr, cfg)
}

// Wrap is Listen for a listener and a dial function that the program already
// has, as the function Wrap takes them. It speaks TLS inside their connections.
// id must not be empty. If zk.Open generates it, set zk.Config.Secret beside
// zk.Config.Transport instead.
func (secret Secret) Wrap(
	id string, l net.Listener, dial func(ctx context.Context, addr string) (net.Conn, error),
) (*Transport, error) {
	if id == "" { // every member would reject the certificate
		return nil, fmt.Errorf("%w needs the member's id: for a generated one, set zk.Config.Secret", ErrConfig)
	}
	cfg, err := secret.Config(id)
	if err != nil {
		return nil, err
	}
	server, client, err := splitConfig(cfg)
	if err != nil {
		return nil, err
	}
	return Wrap(l, dial).secure(server, client), nil
}

// Config returns the configuration that Listen gives to TLS. The key of a CA is
// derived from the secret. It signs a new certificate for the member id at each
// call.
func (secret Secret) Config(id string) (*tls.Config, error) {
	if err := secret.Check(); err != nil {
		return nil, err
	}
	var all []*signer
	pool := x509.NewCertPool()
	for _, s := range secret.split() {
		a, err := newSigner(s)
		if err != nil {
			return nil, err
		}
		all = append(all, a)
		pool.AddCert(a.cert)
	}
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	leaf, err := all[0].sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: "zk member"}, URIs: []*url.URL{{Scheme: "zk", Path: "/" + id}},
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, public)
	if err != nil {
		return nil, err
	}
	chain := [][]byte{leaf}
	for _, a := range all[1:] { // so a member with only this secret trusts the first one's CA
		cross, err := a.sign(all[0].template(), all[0].key.Public())
		if err != nil {
			return nil, err
		}
		chain = append(chain, cross)
	}
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: chain, PrivateKey: private}}, RootCAs: pool}, nil
}

// split returns the valid secrets. One with a byte order mark stays among them, because
// a member of an earlier release that has the same text knows no other.
func (secret Secret) split() (list []string) {
	for s := range strings.FieldsSeq(string(secret)) {
		if bare, marked := strings.CutPrefix(s, "\ufeff"); marked {
			list = append(list, bare)
		}
		list = append(list, s)
	}
	return list
}

// signer is the CA of one secret.
type signer struct {
	key  ed25519.PrivateKey
	cert *x509.Certificate
}

func newSigner(secret string) (*signer, error) {
	seed, err := hkdf.Key(sha256.New, []byte(secret), nil, "zk members' authority, 1", ed25519.SeedSize)
	if err != nil {
		return nil, err
	}
	a := &signer{key: ed25519.NewKeyFromSeed(seed)}
	a.cert = a.template()
	der, err := a.sign(a.cert, a.key.Public())
	if err == nil {
		a.cert, err = x509.ParseCertificate(der)
	}
	return a, err
}

// template names the CA after its public key, so that logs distinguish secrets.
func (a *signer) template() *x509.Certificate {
	sum := sha256.Sum256(a.key.Public().(ed25519.PublicKey))
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: fmt.Sprintf("zk secret %x", sum[:4])}, SubjectKeyId: sum[:20],
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
}

func (a *signer) sign(c *x509.Certificate, public any) ([]byte, error) {
	serial := make([]byte, 16)
	rand.Read(serial)
	serial[0] &= 0x7f
	c.SerialNumber, c.NotBefore, c.NotAfter = new(big.Int).SetBytes(serial), notBefore, notAfter
	return x509.CreateCertificate(rand.Reader, c, a.cert, public, a.key)
}

// NewSecret makes a secret of 256 random bits.
func NewSecret() Secret {
	b := make([]byte, 32)
	rand.Read(b)
	return Secret(base64.RawURLEncoding.EncodeToString(b))
}

const (
	minSecret = 32 // characters
	minFresh  = 16 // of them, as findWeakness counts
)

// Check returns nil if the secret is accepted. Otherwise it says why not,
// without repeating the secret.
func (secret Secret) Check() error {
	problem := "empty"
	for s := range strings.FieldsSeq(string(secret)) {
		problem = findWeakness(s)
		if problem != "" {
			break
		}
	}
	if problem == "" {
		return nil
	}
	return fmt.Errorf("%w: the secret is %s and could be guessed: make one with zkctl secret, or openssl rand -hex 32",
		ErrConfig, problem)
}

func findWeakness(s string) string {
	if len(s) < minSecret {
		return fmt.Sprintf("shorter than %d characters", minSecret)
	}
	var lower, upper, digit int
	fresh := 0 // fresh counts pairs of characters that are new and continue no run such as 1234 or aaaa.
	seen := map[[2]byte]bool{}
	for i := range len(s) {
		switch c := s[i]; {
		case 'a' <= c && c <= 'z':
			lower = 1
		case 'A' <= c && c <= 'Z':
			upper = 1
		case '0' <= c && c <= '9':
			digit = 1
		}
		if i < 2 {
			continue
		}
		step := [2]byte{s[i-1], s[i]}
		if !seen[step] && s[i]-s[i-1] != s[i-1]-s[i-2] {
			fresh++
		}
		seen[step] = true
	}
	switch {
	case fresh < minFresh:
		return "repetitive"
	case lower+upper+digit < 2:
		return "made of only one class of characters"
	}
	return ""
}
