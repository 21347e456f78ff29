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

	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/transport"
)

// permanentError is a connection failure that retrying cannot fix, because the
// user has to correct the configuration.
type permanentError struct {
	error
	why   string // what is wrong, and what to do about it
	guess bool   // why was inferred by probing the server, not from the error itself
}

func (f *permanentError) Unwrap() error { return f.error }

func (f *permanentError) Error() string {
	if f.guess { // Omit the underlying error, which says only that the server hung up.
		return f.why
	}
	return f.why + ": " + f.error.Error()
}

// guesses is how many times in a row each server must close the connection
// before the client gives up because of a suspected TLS mismatch. One
// occurrence is not enough, because an overloaded server also closes
// connections.
const guesses = 3

// possibleTLSMismatch wraps the error of a connection that the server closed
// before sending anything. This happens if only one side uses TLS, so the
// failure may be permanent. dialFailures.diagnose probes the server to find
// out.
type possibleTLSMismatch struct{ error }

func (s possibleTLSMismatch) Unwrap() error { return s.error }

// classifyFailure examines the error of a connection attempt. If retrying
// cannot help, it wraps err in a permanentError that tells the user what to
// fix. conf is the client's TLS configuration, or nil if the client does not
// use TLS. silent is true if the server has not sent anything on the
// connection.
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
		// This case excludes permission errors from the network, because those
		// can come from a firewall, and may be temporary.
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
		// The server has sent no TLS alert, or an alert about a problem on its
		// own side, so a retry may succeed.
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

// certificateAlerts is the set of TLS alerts that a server sends if the
// client's certificate is missing or unacceptable. The keys are error texts,
// because crypto/tls exposes a received alert only as text. "handshake failure"
// is included because Java servers send it for a missing certificate.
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

// alertOf returns the text of the TLS alert with which the peer ended the
// connection, or "" if err is not such an alert.
func alertOf(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return op.Err.Error()
	}
	return ""
}

// hungUp reports whether err means that the peer accepted the connection and
// then closed it.
func hungUp(err error) bool {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return false
	}
	op, ok := errors.AsType[*net.OpError](err)
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		ok && (op.Op == "read" || op.Op == "write") && !op.Timeout()
}

// dialFailures tracks failed connection attempts until the client first
// connects. It lets Dial and Open fail early if every server fails for a
// permanent reason, instead of retrying until their context is done.
type dialFailures struct {
	permanent int               // the number of consecutive permanent errors
	guessed   bool              // at least one of those errors is only a suspected TLS mismatch
	found     map[string]string // the result of findTLSMismatch for each server that has hung up
}

// allPermanent reports whether there have been enough consecutive permanent
// errors to conclude that none of the servers will work. servers is the number
// of servers.
func (h *dialFailures) allPermanent(servers int) bool {
	if h.guessed {
		servers *= guesses
	}
	return h.permanent >= servers
}

// diagnose records a failed attempt to connect to server, and returns the error
// to report. If the server closed the connection without sending anything,
// diagnose checks whether only one side uses TLS, and if so returns a
// permanentError that explains the mismatch. Each server is probed only once.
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

// findTLSMismatch probes server to find out whether exactly one of the server
// and this client uses TLS. It returns advice for the user, or "" if it finds
// no mismatch.
func (cfg *ClientConfig) findTLSMismatch(ctx context.Context, server string) string {
	plain := cfg.probe(ctx, server, func(ctx context.Context, nc net.Conn) bool {
		answer := sendWord(nc, "isro")
		// Any answer in plain text shows that the server accepts connections
		// without TLS, even an answer that says that isro is not allowed.
		return answer != "" && answer[0] >= 'A'
	})
	switch {
	case cfg.TLS != nil && plain:
		return withoutTLS
	case cfg.TLS != nil || plain:
		return ""
	}
	if cfg.probe(ctx, server, func(ctx context.Context, nc net.Conn) bool {
		// It is safe to skip verification of the server's certificate, because
		// the probe sends no secrets.
		err := tls.Client(nc, &tls.Config{InsecureSkipVerify: true}).HandshakeContext(ctx)
		return err == nil || alertOf(err) != ""
	}) {
		return withTLS
	}
	return ""
}

// probe opens a temporary connection to the server without TLS, calls the given
// function with that connection, and returns the function's result. It returns
// false if it cannot connect. The whole probe is limited to one second.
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

// sendWord sends one of ZooKeeper's four-letter commands, such as isro, and
// returns at most the first 16 bytes of the answer.
func sendWord(nc net.Conn, word string) string {
	if _, err := io.WriteString(nc, word); err != nil {
		return ""
	}
	answer, _ := io.ReadAll(io.LimitReader(nc, 16))
	return string(answer)
}
