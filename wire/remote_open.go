// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/zk/zk"
)

// Open connects a process that is not a member to an ensemble whose members run a
// Server. The result is a zk.SessionSource, so all recipes take it. Open returns
// once the shared session is open, and ctx limits only that.
//
// cfg needs Servers or Discover. Open also honours Timeout, Chroot, TLS, Dial,
// Logger and Auth, and refuses the other fields. A Timeout of 0 means the
// member's default. An identity in Auth has the scheme digest or sasl, and
// "user:password". The client stays with the ensemble that answers first: see
// zk.Remote.
//
// Errors: ErrUnimplemented from Apache ZooKeeper, and from an ensemble with a
// member of an earlier release; Dial works with both. ErrUnavailable if ctx is
// canceled first, or at once if TLS fails with every server for a reason that
// will not pass. ErrAuthFailed, ErrAuthRequired, ErrBadArguments.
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
	r, err := zk.OpenRemote(opening, zk.RemoteConfig{
		Servers: o.servers, Dial: o.dial, Chroot: o.cfg.Chroot, Logger: cfg.Logger,
		Session: zk.SessionConfig{Timeout: cfg.Timeout, Auth: o.cfg.Auth},
	})
	if err != nil && ctx.Err() == nil && opening.Err() != nil {
		err = &zk.Error{Op: "open", Code: zk.ErrUnavailable, Err: context.Cause(opening)}
	}
	return r, err
}

// opener makes the connections of one Remote.
type opener struct {
	cfg      ClientConfig // Auth has only the digests
	discover func(context.Context) ([]string, error)
	login    *saslLogin              // nil without an identity of that scheme
	giveUp   context.CancelCauseFunc // ends Open

	mu       sync.Mutex    // guards the fields below
	count    int           // of the servers discovered last
	failures *dialFailures // nil once a member has answered
}

func newOpener(cfg ClientConfig) (o *opener, err error) {
	if cfg.ReadOnly || cfg.Legacy || cfg.Session != 0 || cfg.Password != nil || cfg.LastZxid != 0 ||
		cfg.MaxFrame|cfg.MaxReply|cfg.MaxOutstanding|cfg.MaxOutstandingBytes|cfg.WatchBuffer != 0 {
		return nil, errors.New("ReadOnly, Legacy, Session, Password, LastZxid, WatchBuffer and Max... are for Dial")
	}
	o = &opener{failures: &dialFailures{found: map[string]string{}}}
	switch servers := slices.Clone(cfg.Servers); {
	case (len(servers) == 0) == (cfg.Discover == nil):
		return nil, errors.New("set either Servers or Discover")
	case cfg.Discover == nil:
		o.discover = func(context.Context) ([]string, error) { return servers, nil }
	default:
		if o.discover, err = cfg.Discover.Gathering(); err != nil {
			return nil, fmt.Errorf("ClientConfig.Discover: %w", err)
		}
	}
	if o.cfg, err = cfg.withDefaults(); err != nil {
		return nil, err
	}
	o.cfg.Auth = nil
	for _, a := range cfg.Auth {
		if a.Scheme != "sasl" {
			o.cfg.Auth = append(o.cfg.Auth, a)
		} else if o.login != nil {
			return nil, errors.New("more than one identity of the scheme sasl")
		} else if o.login, err = newSASLLogin(string(a.Cred)); err != nil {
			return nil, err
		}
	}
	return o, nil
}

func (o *opener) servers(ctx context.Context) ([]string, error) {
	list, err := o.discover(ctx)
	o.mu.Lock()
	defer o.mu.Unlock()
	if err == nil && len(list) > 0 {
		o.count = len(list)
	}
	return list, err
}

func (o *opener) dial(ctx context.Context, server string) (net.Conn, error) {
	nc, err := o.cfg.connect(ctx, server, func(nc net.Conn) error { return requestUpgrade(nc, o.login) })
	o.mu.Lock()
	defer o.mu.Unlock()
	if err == nil {
		o.failures = nil
		o.cfg.debug("connected", "server", server)
		return nc, nil
	}
	if o.failures != nil { // only Open itself dials so far, so the lock delays nobody
		if err = o.failures.diagnose(ctx, &o.cfg, server, err); o.failures.allPermanent(o.count) {
			o.giveUp(fmt.Errorf("%s: %w", server, err))
		}
	}
	o.cfg.debug("not connected", "server", server, "err", err)
	return nil, err
}
