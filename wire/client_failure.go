// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"io/fs"
	"net"
	"time"

	"github.com/zk/zk/internal/socket"
	"github.com/zk/zk/transport"
)

// permanentError is a failure to connect that retrying cannot cure: the user
// has to correct the configuration.
type permanentError struct {
	error
	why   string // what is wrong, and what to do about it
	guess bool   // why comes from a probe, and not from the failure itself
}

func (f *permanentError) Unwrap() error { return f.error }

func (f *permanentError) Error() string {
	if f.guess { // the failure itself says only that the server hung up
		return f.why
	}
	return f.why + ": " + f.error.Error()
}

// guesses is how many times in a row each server must hang up before the client
// believes a guess. An overloaded server hangs up too.
const guesses = 3

// possibleTLSMismatch is a failure that may be permanent: the server hung up
// before it sent anything, as it does if only one end speaks TLS.
type possibleTLSMismatch struct{ error }

func (s possibleTLSMismatch) Unwrap() error { return s.error }

// classifyFailure wraps err in a permanentError if retrying cannot help. conf
// is nil without TLS, and silent says that the server has sent nothing.
func classifyFailure(err error, conf *tls.Config, silent bool) error {
	why := ""
	var (
		stranger x509.UnknownAuthorityError
		name     x509.HostnameError
		invalid  x509.CertificateInvalidError
		refused  *tls.CertificateVerificationError
		header   tls.RecordHeaderError
		network  *net.OpError
	)
	switch alert := alertOf(err); {
	case errors.Is(err, transport.ErrConfig):
		why = "ClientConfig.Dial cannot work with its settings"
	case errors.Is(err, fs.ErrPermission) && !errors.As(err, &network):
		// A network error is left out above, because a firewall's refusal may be temporary.
		why = "the server refuses this client: give ClientConfig.Dial the secret that the server has for clients"
	case errors.As(err, &stranger):
		why = "the server's certificate is signed by a CA that is not trusted here: add that CA " +
			"to ClientConfig.TLS, or to the file of zkctl --ca"
	case errors.As(err, &name):
		why = "the server's certificate is for another host: connect by a name that is in it, or issue one " +
			"for this name"
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		why = "the server's certificate has expired or is not valid yet: renew it, or set this host's clock"
	case errors.As(err, &refused):
		why = "the server's certificate is not valid: issue a new one"
	case errors.As(err, &header):
		why = withoutTLS
	case silent && hungUp(err):
		return possibleTLSMismatch{err}
	case alert == "" || alert == "tls: internal error" || alert == "tls: user canceled":
		// The server has sent no alert, or one about its own trouble, so a retry may succeed.
		return err
	case !certificateAlerts[alert]:
		why = "the server and this client have no TLS version or cipher in common: check the versions that both allow"
	case conf != nil && len(conf.Certificates) == 0 && conf.GetClientCertificate == nil:
		why = "the server wants a certificate of this client: give one in ClientConfig.TLS, or with zkctl --cert " +
			"and --key"
	default:
		why = "the server refuses this client's certificate: it must be valid, and signed by a CA that " +
			"the server trusts"
	}
	return &permanentError{error: err, why: why}
}

const (
	withoutTLS = "the server does not speak TLS on this port: connect to its port for TLS, or without " +
		"ClientConfig.TLS and zkctl --ca, --cert and --key"
	withTLS = "the server speaks TLS on this port: connect with ClientConfig.TLS, or with zkctl --ca"
)

// certificateAlerts are the alerts with which a server rejects a client's
// certificate, or the lack of one. Package tls shows an alert only as text.
// Java's servers send "handshake failure" for a missing certificate.
var certificateAlerts = map[string]bool{
	"tls: certificate required":          true,
	"tls: bad certificate":               true,
	"tls: unsupported certificate":       true,
	"tls: revoked certificate":           true,
	"tls: expired certificate":           true,
	"tls: unknown certificate":           true,
	"tls: unknown certificate authority": true,
	"tls: access denied":                 true,
	"tls: error decrypting message":      true,
	"tls: handshake failure":             true,
}

// alertOf returns the alert by which the other end ended a TLS connection, "" if it did not.
func alertOf(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return op.Err.Error()
	}
	return ""
}

// hungUp reports whether the other end accepted the connection and then closed
// it.
func hungUp(err error) bool {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return false
	}
	op, ok := errors.AsType[*net.OpError](err)
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		ok && (op.Op == "read" || op.Op == "write") && !op.Timeout()
}

// dialFailures tracks the failures before the first connection, so that Dial can give up early.
type dialFailures struct {
	permanent int               // permanent errors in a row
	guessed   bool              // one of them was a guess
	found     map[string]string // the result of findTLSMismatch for each server that has hung up
}

// allPermanent reports whether every server has failed permanently.
func (h *dialFailures) allPermanent(servers int) bool {
	if h.guessed {
		servers *= guesses
	}
	return h.permanent >= servers
}

// diagnose counts a failure to connect, and returns it. If the server has hung
// up, diagnose probes it once for a mismatch of TLS, and returns that instead.
func (h *dialFailures) diagnose(ctx context.Context, cfg *ClientConfig, server string, err error) error {
	f, ok := errors.AsType[*permanentError](err)
	if s, silent := errors.AsType[possibleTLSMismatch](err); silent {
		why, known := h.found[server]
		if !known {
			why = cfg.findTLSMismatch(ctx, server)
			h.found[server] = why
		}
		if ok = why != ""; ok {
			f = &permanentError{error: s.error, why: why, guess: true}
			err = f
		}
	}
	if !ok {
		h.permanent, h.guessed = 0, false
		return err
	}
	h.permanent++
	h.guessed = h.guessed || f.guess
	return err
}

// findTLSMismatch finds out whether only one of the server and this client
// speaks TLS. It returns the advice for the user, or "" if they agree.
func (cfg *ClientConfig) findTLSMismatch(ctx context.Context, server string) string {
	plain := cfg.probe(ctx, server, func(ctx context.Context, nc net.Conn) bool {
		answer := sendWord(nc, "isro")
		// Any text, even a refusal of isro, shows that the server speaks without TLS.
		return answer != "" && answer[0] >= 'A'
	})
	switch {
	case cfg.TLS != nil && plain:
		return withoutTLS
	case cfg.TLS != nil || plain:
		return ""
	}
	if cfg.probe(ctx, server, func(ctx context.Context, nc net.Conn) bool {
		// The server's identity does not matter, because the probe sends it no secret.
		err := tls.Client(nc, &tls.Config{InsecureSkipVerify: true}).HandshakeContext(ctx)
		return err == nil || alertOf(err) != ""
	}) {
		return withTLS
	}
	return ""
}

// probe opens a plain connection for one question.
func (cfg *ClientConfig) probe(ctx context.Context, server string, question func(context.Context, net.Conn) bool) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	nc, err := cfg.Dial(ctx, server)
	if err != nil {
		return false
	}
	nc = socket.Guard(nc)
	defer nc.Close()
	defer context.AfterFunc(ctx, func() { nc.Close() })()
	return question(ctx, nc)
}

// sendWord sends a four-letter word, and returns the first 16 bytes of the
// answer.
func sendWord(nc net.Conn, word string) string {
	if _, err := io.WriteString(nc, word); err != nil {
		return ""
	}
	answer, _ := io.ReadAll(io.LimitReader(nc, 16))
	return string(answer)
}
