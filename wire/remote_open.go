// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/socket"
)

// Open connects a process that is not a member to an ensemble whose members run a
// Server. The result is a zk.SessionSource, so all recipes take it. Open returns
// once the shared session is open, and ctx limits only that.
//
// cfg needs Servers or Discover. Open also honours ServersOnly, Timeout, Chroot,
// TLS, Dial, Logger, and Auth or GetAuth, and refuses the other fields. A Timeout
// of 0 means the member's default. An identity has the scheme digest or sasl, and
// "user:password". The client stays with the ensemble that answers first: see
// zk.Remote.
//
// Errors: ErrUnimplemented from Apache ZooKeeper, and from an ensemble with a
// member of an earlier release; Dial works with both. ErrUnavailable if ctx is
// canceled first, with ErrThrottled if the server had too many connections.
// ErrUnavailable at once if every server fails for a reason that will not pass:
// one of TLS, or an error of cfg.Dial that matches fs.ErrPermission or
// transport.ErrConfig, as for a wrong secret. ErrAuthFailed, ErrAuthRequired,
// ErrBadArguments.
func Open(ctx context.Context, cfg ClientConfig) (*zk.Remote, error) {
	o, err := newOpener(cfg)
	if ctx == nil {
		err = errNilContext
	}
	if err != nil {
		return nil, &zk.Error{Op: "open", Code: zk.ErrBadArguments, Err: err}
	}
	opening, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	o.giveUp = giveUp
	remote := zk.RemoteConfig{
		Servers: o.servers, ServersOnly: cfg.ServersOnly, Dial: o.dial, Chroot: o.cfg.Chroot, Logger: o.cfg.Logger,
		Session: zk.SessionConfig{Timeout: cfg.Timeout, Auth: o.cfg.Auth},
	}
	if cfg.GetAuth != nil {
		remote.GetAuth = o.getAuth
	}
	r, err := zk.OpenRemote(opening, remote)
	if err != nil && ctx.Err() == nil && opening.Err() != nil {
		err = &zk.Error{Op: "open", Code: zk.ErrUnavailable, Err: context.Cause(opening)}
	}
	return r, err
}

// opener makes the connections of one Remote.
type opener struct {
	cfg    ClientConfig // Auth has only the digests
	book   *addressBook
	login  atomic.Pointer[saslLogin] // nil without an identity of the scheme sasl
	giveUp context.CancelCauseFunc   // ends Open
	warned logging.Limit             // limits the warnings about permanent failures that do not end Open

	mu       sync.Mutex    // guards the fields below
	count    int           // how many servers the last lookup found
	dials    int           // how many dials have failed
	failures *dialFailures // nil once a member has answered
}

// newOpener checks cfg, and rejects the fields that only Dial uses.
func newOpener(cfg ClientConfig) (o *opener, err error) {
	if cfg.ReadOnly || cfg.Legacy || cfg.Session != 0 || cfg.Password != nil || cfg.LastZxid != 0 ||
		cfg.MaxFrame|cfg.MaxReply|cfg.MaxOutstanding|cfg.MaxOutstandingBytes|cfg.WatchBuffer != 0 {
		return nil, errors.New("ReadOnly, Legacy, Session, Password, LastZxid, WatchBuffer and Max... are for Dial")
	}
	if len(cfg.Auth) > 0 && cfg.GetAuth != nil {
		return nil, errors.New("set either Auth or GetAuth")
	}
	cfg.Logger = logging.Quiet(cfg.Logger)
	o = &opener{failures: &dialFailures{found: map[string]string{}}}
	if o.book, err = newAddressBook(&cfg); err != nil {
		return nil, err
	}
	if o.cfg, err = cfg.withDefaults(o.book.addresses); err != nil {
		return nil, err
	}
	if o.cfg.Auth, err = o.takeLogin(cfg.Auth); err != nil {
		return nil, err
	}
	return o, nil
}

// takeLogin keeps the identity of the scheme sasl for the next dials, and returns
// the others.
func (o *opener) takeLogin(auth []zk.Auth) ([]zk.Auth, error) {
	login, rest, err := splitLogin(auth)
	if err == nil {
		o.login.Store(login)
	}
	return rest, err
}

// getAuth is the Remote's GetAuth. It keeps a SASL login for the opener,
// because that happens before the Remote gets the connection.
func (o *opener) getAuth(ctx context.Context) ([]zk.Auth, error) {
	auth, err := o.cfg.GetAuth(ctx)
	if err != nil {
		return nil, err
	}
	if auth, err = o.takeLogin(auth); err != nil {
		return nil, &refusal{zk.ErrBadArguments, err.Error()}
	}
	return auth, nil
}

// servers is the Remote's Servers.
func (o *opener) servers(ctx context.Context) ([]string, error) {
	list, err := o.book.servers(ctx)
	o.mu.Lock()
	defer o.mu.Unlock()
	if err == nil && len(list) > 0 {
		o.count = len(list)
	}
	return list, err
}

// connect opens a connection, and upgrades it to the protocol of a Remote.
func (o *opener) connect(ctx context.Context, server string) (net.Conn, error) {
	upgrade := func(nc net.Conn) error { return requestUpgrade(nc, o.login.Load()) }
	if conf := o.cfg.TLS; conf == nil || conf.ServerName != "" || conf.InsecureSkipVerify {
		return o.cfg.connect(ctx, server, upgrade)
	}
	return o.book.connectTLS(server, func(name string) (net.Conn, error) {
		cfg := o.cfg
		cfg.TLS = cfg.TLS.Clone()
		cfg.TLS.ServerName = name
		return cfg.connect(ctx, server, upgrade)
	})
}

// dial is the Remote's Dial. Until a member has answered, it ends Open as soon
// as every server has failed permanently.
func (o *opener) dial(ctx context.Context, server string) (net.Conn, error) {
	if o.book.onlyRemembers(server) {
		socket.NoteRemembered(ctx)
	}
	nc, err := o.connect(ctx, server)
	o.mu.Lock()
	defer o.mu.Unlock()
	if err == nil {
		o.failures = nil
		o.cfg.Logger.Debug("connected", "server", server)
		return nc, nil
	}
	o.dials++
	if o.failures != nil { // only Open itself dials so far, so the lock delays nobody
		err = o.failures.diagnose(ctx, &o.cfg, server, err)
		if o.failures.allPermanent(o.count) {
			o.giveUp(fmt.Errorf("%s: %w", server, err))
		}
	}
	// A permanent error is logged only if Open will not return it at once. That
	// is so if a member has answered before, or if Open has dialed often enough
	// to give up and some server may still work.
	waiting := o.failures == nil || o.dials > guesses*o.count && !o.failures.allPermanent(o.count)
	_, permanent := errors.AsType[*permanentError](err)
	if permanent && waiting {
		if quiet, ok := o.warned.Allow(); ok {
			o.cfg.Logger.Warn("a setting keeps this client out",
				"server", server, "err", err, "more", quiet)
		}
	}
	o.cfg.Logger.Debug("not connected", "server", server, "err", err)
	return nil, err
}
