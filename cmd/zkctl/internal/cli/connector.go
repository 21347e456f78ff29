// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/bytesize"
	"github.com/zk/zk/cmd/zkctl/internal/certs"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/monitor"
	"github.com/zk/zk/cmd/zkctl/internal/server"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/wire"
	"github.com/spf13/cobra"
)

// connector holds the global flags that say how to connect, such as --server
// and --auth, and opens sessions with them on demand. In a script or the
// interactive shell, the commands share these sessions.
type connector struct {
	out *printer // for warnings

	servers     string
	timeout     time.Duration
	wait        bool
	auth        []string
	readOnly    bool
	legacy      bool
	maxRequest  bytesize.Size // 0 for the default
	tls         certs.Files
	watchBuffer int // the size of the next session's event buffer; 0 for the default

	client        *tree.Client // opened by the first command that needs it
	source        *zk.Remote   // opened by the first command that needs a zk.Session
	sourceAuth    int          // the length of auth when source was opened
	shared        bool         // the session outlives the command, as in a shell
	warnedTimeout bool         // the user was told that the session's timeout differs from --timeout
}

// dial returns a connected client, and a context that limits one command to
// --timeout. It reuses the existing session if that is still alive.
func (cn *connector) dial(ctx context.Context) (context.Context, context.CancelFunc, *tree.Client, error) {
	// Fail if a signal has already arrived. The signal may have truncated the
	// command's input, and an open session could still write that partial data.
	if err := ctx.Err(); err != nil {
		return nil, nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, cn.timeout)
	if cn.client != nil && cn.client.Err() == nil {
		return ctx, cancel, cn.client, nil
	}
	cfg, err := cn.clientConfig()
	if err == nil {
		cn.client, err = cn.connect(ctx, cfg)
	}
	if err != nil {
		cancel()
		cn.client = nil
		return nil, nil, nil, err
	}
	return ctx, cancel, cn.client, nil
}

// sessionFunc is the body of a command that needs a session.
type sessionFunc func(ctx context.Context, c *tree.Client, args []string) error

// connected turns fn into the RunE function of a cobra command. That function
// connects, and then calls fn with a context that is limited to --timeout.
func (cn *connector) connected(fn sessionFunc) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		ctx, cancel, c, err := cn.dial(cmd.Context())
		if err != nil {
			return err
		}
		defer cancel()
		return fn(ctx, c, args)
	}
}

// Session returns a connected client. Unlike dial, it does not also return a
// context that expires after --timeout. It is for long-running commands, which
// apply --timeout to each request instead of to the whole command.
func (cn *connector) Session(ctx context.Context) (*tree.Client, error) {
	_, cancel, c, err := cn.dial(ctx)
	if err == nil {
		cancel()
	}
	return c, err
}

// recipeSession returns a zk.Session, which recipes and change feeds need. The
// caller must not close the session, because the connector does that.
//
// If the servers or the flags do not support such a session, the error matches
// zk.ErrUnimplemented, and the caller can only use a tree.Client.
func (cn *connector) recipeSession(ctx context.Context) (*zk.Session, error) {
	ctx, cancel := context.WithTimeout(ctx, cn.timeout)
	defer cancel()
	if cn.source == nil || cn.sourceAuth != len(cn.auth) { // addauth in the shell may have added an identity
		cn.closeSource()
		cfg, err := cn.clientConfig()
		if err != nil {
			return nil, err
		}
		other := func(a zk.Auth) bool { return a.Scheme != "digest" && a.Scheme != "sasl" }
		if cfg.Legacy || cfg.ReadOnly || slices.ContainsFunc(cfg.Auth, other) {
			const why = "not possible with --legacy, --read-only, or an --auth other than digest and sasl"
			return nil, exit.WithCode(errors.New(why), zk.ErrUnimplemented)
		}
		cfg.WatchBuffer, cfg.MaxFrame, cfg.Logger = 0, 0, slog.New(slog.DiscardHandler)
		if cn.source, err = failFast(ctx, cn.wait, cfg, wire.Open); err != nil {
			return nil, err
		}
		cn.sourceAuth = len(cn.auth)
	}
	return cn.source.Session(ctx)
}

// DialOther opens a new session with the given servers instead of those in
// --server. If auth is nil, it uses the identities of --auth. The caller must
// close the client.
func (cn *connector) DialOther(ctx context.Context, servers string, auth []string) (*tree.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, cn.timeout)
	defer cancel()
	other := *cn
	other.servers = servers
	if auth != nil {
		other.auth = auth
	}
	cfg, err := other.clientConfig()
	if err != nil {
		return nil, err
	}
	return cn.connect(ctx, cfg)
}

// monitor returns a client that sends ZooKeeper's four-letter words, such as
// srvr, to the servers in --server.
func (cn *connector) monitor() (*monitor.Client, error) {
	cfg, err := cn.clientConfig()
	if err != nil {
		return nil, err
	}
	return new(cn.monitorOf(cfg.Servers)), nil
}

func (cn *connector) monitorOf(servers []string) monitor.Client {
	return monitor.Client{Addrs: servers, Timeout: cn.timeout, TLS: cn.tls}
}

// connect opens a session.
func (cn *connector) connect(ctx context.Context, cfg wire.ClientConfig) (*tree.Client, error) {
	cfg.MaxReply = tree.MaxReply
	c, err := failFast(ctx, cn.wait, cfg, wire.Dial)
	if err != nil {
		return nil, err
	}
	return &tree.Client{
		Client: c, RequestTimeout: cn.timeout, Legacy: cn.legacy, Chroot: cfg.Chroot, MaxFrame: cfg.MaxFrame,
		Monitor: cn.monitorOf(cfg.Servers),
	}, nil
}

// failFast connects by calling open. Unless wait is set, it stops trying as
// soon as it finds that none of the servers is listening.
func failFast[T any](
	ctx context.Context, wait bool, cfg wire.ClientConfig, open func(context.Context, wire.ClientConfig) (T, error),
) (T, error) {
	trying, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	if !wait {
		cfg.Dial = failFastDialer(len(cfg.Servers), giveUp)
	}
	c, err := open(trying, cfg)
	if cause := context.Cause(trying); err != nil && cause != nil && ctx.Err() == nil {
		err = exit.WithCode(cause, zk.ErrUnavailable)
	}
	return c, err
}

// failFastDialer returns a dial function that calls giveUp once every server
// has either refused the connection or has a host name that does not exist.
// Retrying in that situation would only keep the user waiting.
func failFastDialer(servers int, giveUp context.CancelCauseFunc) func(context.Context, string) (net.Conn, error) {
	var mu sync.Mutex
	dead := map[string]error{}
	return func(ctx context.Context, addr string) (net.Conn, error) {
		nc, err := socket.DialClient(ctx, addr)
		mu.Lock()
		defer mu.Unlock()
		unknown, _ := errors.AsType[*net.DNSError](err)
		if err == nil || !errors.Is(err, syscall.ECONNREFUSED) && (unknown == nil || !unknown.IsNotFound) {
			delete(dead, addr)
			return nc, err
		}
		dead[addr] = err
		if len(dead) == servers {
			list := []error{}
			for _, addr := range slices.Sorted(maps.Keys(dead)) {
				list = append(list, dead[addr])
			}
			giveUp(errors.Join(list...))
		}
		return nc, err
	}
}

// chroot returns the chroot path at the end of --server, or "" if there is
// none.
func (cn *connector) chroot() string {
	if _, chroot, _ := strings.Cut(cn.servers, "/"); chroot != "" {
		return "/" + chroot
	}
	return ""
}

func (cn *connector) clientConfig() (cfg wire.ClientConfig, err error) {
	servers, _, _ := strings.Cut(cn.servers, "/")
	cfg.Chroot = cn.chroot()
	for s := range strings.SplitSeq(servers, ",") {
		if err := server.CheckAddr(s); err != nil {
			return cfg, exit.Usagef("--server: %w", err)
		}
		cfg.Servers = append(cfg.Servers, s)
	}
	if err := readIdentities(cn.out, "--auth", &cn.auth); err != nil {
		return cfg, err
	}
	for _, text := range cn.auth {
		scheme, cred, _ := strings.Cut(text, ":")
		cfg.Auth = append(cfg.Auth, zk.Auth{Scheme: scheme, Cred: []byte(cred)})
	}
	cfg.Timeout, cfg.WatchBuffer = cn.timeout, cn.watchBuffer
	cfg.ReadOnly = cn.readOnly
	cfg.Legacy, cfg.MaxFrame = cn.legacy, int(cn.maxRequest)
	cfg.TLS, err = cn.tls.ClientConfig()
	return cfg, err
}

func (cn *connector) close() {
	if cn.client != nil {
		cn.client.Close() // the command has already reported any failure
		cn.client = nil
	}
	cn.closeSource()
}

// closeTimeout limits how long zkctl waits for its zk.Remote to close, since
// the servers may be unreachable. If the limit is reached, the session is left
// to expire.
const closeTimeout = time.Second

func (cn *connector) closeSource() {
	if cn.source == nil {
		return
	}
	closed := make(chan error, 1)
	go func(s *zk.Remote) { closed <- s.Close() }(cn.source)
	cn.source = nil
	select {
	case <-closed:
	case <-time.After(closeTimeout):
	}
}
