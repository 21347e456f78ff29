// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"
	"github.com/spf13/cobra"
)

// dial returns the client, connected, and a context for one command.
func (a *app) dial(ctx context.Context) (context.Context, context.CancelFunc, *wire.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	if a.client != nil && a.client.Err() == nil {
		return ctx, cancel, a.client, nil
	}
	cfg, err := a.clientConfig()
	if err == nil {
		a.client, err = a.connect(ctx, cfg)
	}
	if err != nil {
		cancel()
		a.client = nil
		return nil, nil, nil, err
	}
	return ctx, cancel, a.client, nil
}

// connected makes a command's function of one that needs a client, and bounds it by --timeout.
func (a *app) connected(fn func(ctx context.Context, c *wire.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		ctx, cancel, c, err := a.dial(cmd.Context())
		if err != nil {
			return err
		}
		defer cancel()
		return fn(ctx, c, args)
	}
}

// dialOther connects to another ensemble than that of --server.
func (a *app) dialOther(ctx context.Context, servers string, auth []string) (*wire.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	was, ids := a.servers, a.auth
	defer func() { a.servers, a.auth = was, ids }()
	if a.servers = servers; auth != nil {
		a.auth = auth
	}
	cfg, err := a.clientConfig()
	if err != nil {
		return nil, err
	}
	return a.connect(ctx, cfg)
}

// connect opens a session.
func (a *app) connect(ctx context.Context, cfg wire.ClientConfig) (*wire.Client, error) {
	trying, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	if !a.wait {
		cfg.Dial = impatient(len(cfg.Servers), giveUp)
	}
	c, err := wire.Dial(trying, cfg)
	if cause := context.Cause(trying); err != nil && cause != nil && ctx.Err() == nil {
		err = codedError{cause, zk.ErrUnavailable}
	}
	return c, err
}

// impatient dials, and gives up as soon as nobody listens at any of so many servers: to try again would not help a command that is
// typed.
func impatient(servers int, giveUp context.CancelCauseFunc) func(context.Context, string) (net.Conn, error) {
	var mu sync.Mutex
	dead := map[string]error{}
	return func(ctx context.Context, addr string) (net.Conn, error) {
		var d net.Dialer
		nc, err := d.DialContext(ctx, "tcp", addr)
		mu.Lock()
		defer mu.Unlock()
		unknown, _ := errors.AsType[*net.DNSError](err)
		if err == nil || !errors.Is(err, syscall.ECONNREFUSED) && (unknown == nil || !unknown.IsNotFound) {
			delete(dead, addr)
			return nc, err
		}
		if dead[addr] = err; len(dead) == servers {
			list := []error{}
			for _, addr := range slices.Sorted(maps.Keys(dead)) {
				list = append(list, dead[addr])
			}
			giveUp(errors.Join(list...))
		}
		return nc, err
	}
}

func (a *app) clientConfig() (cfg wire.ClientConfig, err error) {
	servers, chroot, _ := strings.Cut(a.servers, "/")
	if chroot != "" {
		cfg.Chroot = "/" + chroot
	}
	for s := range strings.SplitSeq(servers, ",") {
		if err := hostPort(s); err != nil {
			return cfg, usagef("--server: %w", err)
		}
		cfg.Servers = append(cfg.Servers, s)
	}
	for _, text := range a.auth {
		scheme, cred, ok := strings.Cut(text, ":")
		if !ok || scheme == "" {
			return cfg, usagef("--auth: it is scheme:credential, such as digest:user:password")
		}
		cfg.Auth = append(cfg.Auth, zk.Auth{Scheme: scheme, Cred: []byte(cred)})
	}
	cfg.Timeout, cfg.WatchBuffer = a.timeout, a.watchBuffer
	cfg.ReadOnly = a.readOnly
	cfg.Legacy = a.legacy
	cfg.TLS, err = a.tls.client()
	return cfg, err
}

func (a *app) close() {
	if a.client != nil {
		a.client.Close() // what fails here has been told by the command before
		a.client = nil
	}
}
