// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"log/slog"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
)

// A member of an earlier release gives a client one spelling, and stores that one. Scripts know
// that one too, and revoke the certificate by dropping its entry (DM-109).
func TestCertificateIsOneIdentityInEverySpelling(t *testing.T) {
	const email = "1.2.840.113549.1.9.1="
	spellings := map[string]string{"go126": email + "#0c03614062", "go127": email + "a@b", "java": email + "#1603614062"}
	name := pkix.RDNSequence{{{
		Type: asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 1}, Value: asn1.RawValue{Tag: asn1.TagIA5String, Bytes: []byte("a@b")},
	}}}
	subject, err := asn1.Marshal(name)
	must(t, err)
	_, err = asn1.Unmarshal(subject, &name)
	must(t, err)
	known := name.String()

	var audit lockedBuffer
	ctx, m, a := t.Context(), member(t, zk.Config{Audit: slog.New(slog.NewTextHandler(&audit, nil))}), newTestCA(t)
	key := a.issue(a.cert.Subject).PrivateKey.(*ecdsa.PrivateKey)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(99), RawSubject: subject, NotAfter: time.Now().Add(time.Hour),
	}, a.cert, key.Public(), a.key)
	must(t, err)
	s := &Server{Member: m, TLS: a.serverConfig()}
	s.TLS.ClientAuth, s.TLS.ClientCAs = tls.RequireAndVerifyClientCert, a.pool
	remote, err := Open(ctx, ClientConfig{
		Servers: []string{serveOn(t, s, s.ServeTLS)},
		TLS:     &tls.Config{RootCAs: a.pool, Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}},
	})
	must(t, err)
	defer remote.Close()
	client, err := remote.Session(ctx)
	must(t, err)
	adminOnly := zk.ACL{Perm: zk.PermAdmin, Scheme: "world", ID: "anyone"}
	_, err = client.WithACL(append(zk.CreatorACL(), adminOnly)...).Create(ctx, "/new", nil, zk.Persistent)
	must(t, err)
	for printer, id := range spellings {
		earlier, err := m.NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{{Scheme: "x509", Cred: []byte(id)}}})
		must(t, err)
		_, err = earlier.WithACL(zk.CreatorACL()...).Create(ctx, "/"+printer, nil, zk.Persistent)
		must(t, err)
		if _, _, err := earlier.Get(ctx, "/new"); err != nil {
			t.Errorf("reading a new znode with the identity of %s: %v", printer, err)
		}
		if _, _, err := client.Get(ctx, "/"+printer); err != nil {
			t.Errorf("reading a znode with the ACL of %s: %v", printer, err)
		}
	}
	if want := `user="` + known + `" `; !strings.Contains(audit.String(), want) {
		t.Errorf("got the audit log %q, want %s", &audit, want)
	}
	both := []zk.ACL{{Perm: zk.PermAll, Scheme: "x509", ID: spellings["java"]}, {Perm: zk.PermAll, Scheme: "x509", ID: known}}
	_, err = client.WithACL(both...).Create(ctx, "/taken-over", nil, zk.Persistent)
	must(t, err)
	if acl, _, err := client.GetACL(ctx, "/taken-over"); !slices.Equal(acl, both[1:]) {
		t.Errorf("got %v, %v, want the entry that an earlier release matches: %v", acl, err, both[1:])
	}
	acl, _, err := client.GetACL(ctx, "/new")
	must(t, err)
	acl = slices.DeleteFunc(acl, func(a zk.ACL) bool { return a.ID == known })
	_, err = client.Do(ctx, zk.OpSetACL("/new", acl, zk.AnyVersion))
	must(t, err)
	if _, _, err := client.Get(ctx, "/new"); zk.CodeOf(err) != zk.ErrNoAuth {
		t.Errorf("got %v with the ACL %v, want %v", err, acl, zk.ErrNoAuth)
	}
}
