// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/wire"
	"github.com/spf13/cobra"
)

// serveFlags say what zkctl serve runs.
type serveFlags struct {
	id, dir              string
	peerAddr, clientAddr string
	members, join        []string
	discover, zone       string
	observer             bool
	voters               int
	tick                 time.Duration
	minTimeout           time.Duration
	maxTimeout           time.Duration
	superDigest          string
	enforceQuota         bool
	reapInterval         time.Duration
	perAddress           int
	words                []string
	readOnly             bool
	local, upgradeLocal  bool
	reconfig             bool
	tls                  tlsFiles
	peerCA, secretFile   string
	plainToo             bool
	logLevel             string
	dev                  int
	adminAddr            string
	adminAccess          string

	peers []zk.Peer
	level slog.Level
	certs certs
}

func serveCommand(a *app) *cobra.Command {
	f := &serveFlags{}
	cmd := &cobra.Command{
		Use:   "serve [flags]",
		Short: "Run a member of an ensemble",
		Long: "Run a member of an ensemble, and serve ZooKeeper's clients, until it is interrupted or gets a SIGTERM.\n" +
			"When it is ready, it prints one line with its addresses.",
		Example: "  zkctl serve --dev-cluster 3 --admin-addr :8080\n" +
			"  zkctl serve --dir /var/lib/zk\n" +
			"  zkctl serve --dir /var/lib/zk --peer-addr 10.0.0.1:7001 --discover app.internal:7001",
		Args: arguments(0, 0),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.check(cmd.Flags().Changed); err != nil {
				return err
			}
			return f.serve(cmd.Context(), a.out, a.err)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&f.id, "id", "", "`name` of this member, which it keeps for good")
	flags.StringVar(&f.dir, "dir", "", "`directory` for its data; without one, everything stays in memory")
	flags.StringVar(&f.peerAddr, "peer-addr", "", "`host:port` to listen on for other members (default: its own in --member)")
	flags.StringVar(&f.clientAddr, "client-addr", "127.0.0.1:2181", "`host:port` to listen on for clients; without a host, only this machine can connect")
	flags.StringArrayVar(&f.members, "member", nil, "`id=host:port` of a member; repeat it for each one, including this one. Without it, this member is alone")
	flags.StringArrayVar(&f.join, "join", nil, "`host:port` of a running member, whose ensemble to join; can be repeated")
	flags.StringVar(&f.discover, "discover", "", "DNS `names` by which the members find each other, instead of --member: host:port, or a name with SRV records. A list of addresses works too. It must be the same for all members")
	flags.StringVar(&f.zone, "zone", "", "`name` of what fails together with this member, such as its data centre. Votes are spread over zones, with --voters or --discover")
	flags.IntVar(&f.voters, "voters", 0, "keep `N` members with a vote. The others follow, and one of them takes over when a voter has been gone for a minute. It must be the same for all members")
	flags.BoolVar(&f.observer, "observer", false, "with --join: join without a vote")
	flags.DurationVar(&f.tick, "tick", 2*time.Second, "ZooKeeper's tickTime, on which the bounds of session timeouts depend")
	flags.DurationVar(&f.minTimeout, "min-session-timeout", 0, "shortest session timeout (default 2 ticks)")
	flags.DurationVar(&f.maxTimeout, "max-session-timeout", 0, "longest session timeout (default 20 ticks)")
	flags.StringVar(&f.superDigest, "super-digest", "", "`user:base64hash` of the super user, who may do everything; see zkctl digest")
	flags.BoolVar(&f.enforceQuota, "enforce-quota", false, "refuse writes that go over a hard quota")
	flags.DurationVar(&f.reapInterval, "container-check-interval", time.Minute, "how often to look for empty containers and expired TTL znodes")
	flags.IntVar(&f.perAddress, "max-connections-per-address", 60, "how many connections to accept from one address; 0 means any number")
	flags.StringSliceVar(&f.words, "words", nil, "four-letter words to answer, or * for all (default srvr, isro with --read-only-mode, and all with --dev-cluster)")
	flags.BoolVar(&f.readOnly, "read-only-mode", false, "keep serving reads while there is no leader, to clients that ask for it")
	flags.BoolVar(&f.local, "local-sessions", false, "keep new sessions on this member alone. They cost the ensemble nothing, but cannot have ephemeral znodes")
	flags.BoolVar(&f.upgradeLocal, "upgrade-local-sessions", false, "with --local-sessions: make a session an ordinary one when it creates its first ephemeral znode")
	flags.BoolVar(&f.reconfig, "reconfig", false, "let clients change the members, if they may write /zookeeper/config")
	flags.StringVar(&f.tls.cert, "tls-cert", "", "certificate, a PEM `file`: clients then connect over TLS; needs --tls-key")
	flags.StringVar(&f.tls.key, "tls-key", "", "private key of --tls-cert, a PEM `file`")
	flags.StringVar(&f.tls.ca, "tls-ca", "", "PEM `file` with authorities. Clients need a certificate from them, and members use TLS among themselves")
	flags.StringVar(&f.peerCA, "peer-ca", "", "PEM `file` with authorities for members alone, so that nobody can join with a client's certificate")
	flags.StringVar(&f.secretFile, "secret-file", "", "`file` with a secret that all members share. They then use TLS among themselves, without certificates; see zkctl secret")
	flags.BoolVar(&f.plainToo, "plain-too", false, "with --tls-cert: also accept connections without TLS on the client port")
	flags.StringVar(&f.adminAddr, "admin-addr", "", "`host:port` for the console, REST, metrics and health over HTTP; without a host, only this machine can connect")
	flags.StringVar(&f.adminAccess, "admin-access", "read", "what callers from this machine may do at --admin-addr: "+
		"read, write or operate. That includes all callers of a proxy on this machine. "+
		"Others only see health and metrics")
	flags.StringVar(&f.logLevel, "log-level", "warn", "what to log: debug, info, warn, error or off")
	flags.IntVar(&f.dev, "dev-cluster", 0, "run a whole ensemble of `N` members in this process, to try things out")
	return cmd
}

// hostPort checks an address. A missing host is fine.
func hostPort(s string) error {
	_, port, err := net.SplitHostPort(s)
	if err != nil {
		return fmt.Errorf("%q is not host:port", s)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		return fmt.Errorf("%q has no port between 0 and 65535", s)
	}
	return nil
}

// hostless puts loopback in the place of a missing host in --client-addr, as for members, and says so: who meant all
// interfaces, which it once was, has to name them. It returns "" if there is a host.
func (f *serveFlags) hostless() string {
	if !strings.HasPrefix(f.clientAddr, ":") {
		return ""
	}
	port := f.clientAddr
	f.clientAddr = "127.0.0.1" + port
	return fmt.Sprintf("--client-addr %s is %s, for this host alone: say 0.0.0.0%[1]s for all interfaces", port, f.clientAddr)
}

// check finds mistakes before anything is opened.
func (f *serveFlags) check(given func(string) bool) error {
	if err := hostPort(f.clientAddr); err != nil {
		return usagef("--client-addr: %w", err)
	}
	if f.adminAddr != "" {
		if err := hostPort(f.adminAddr); err != nil {
			return usagef("--admin-addr: %w", err)
		}
	}
	if _, ok := adminAccess[f.adminAccess]; !ok {
		return usagef("--admin-access %s: it is read, write or operate", f.adminAccess)
	}
	if f.peerAddr != "" {
		if err := hostPort(f.peerAddr); err != nil {
			return usagef("--peer-addr: %w", err)
		}
	}
	for name, d := range map[string]*time.Duration{"tick": &f.tick, "min-session-timeout": &f.minTimeout, "max-session-timeout": &f.maxTimeout, "container-check-interval": &f.reapInterval} {
		if *d < 0 || *d == 0 && given(name) || *d > 0 && *d < time.Millisecond {
			return usagef("--%s %v: it must be at least a millisecond", name, *d)
		}
	}
	if f.minTimeout == 0 {
		f.minTimeout = 2 * f.tick
	}
	if f.maxTimeout == 0 {
		f.maxTimeout = max(20*f.tick, f.minTimeout)
	}
	if f.minTimeout > f.maxTimeout {
		return usagef("--min-session-timeout %v is longer than --max-session-timeout %v", f.minTimeout, f.maxTimeout)
	}
	if f.perAddress < 0 {
		return usagef("--max-connections-per-address %d: it must not be negative", f.perAddress)
	}
	for _, w := range f.words {
		if w != "*" && len(w) != 4 {
			return usagef("--words %q: they have four letters", w)
		}
	}
	if f.upgradeLocal && !f.local {
		return usagef("--upgrade-local-sessions needs --local-sessions")
	}
	if user, hash, ok := strings.Cut(f.superDigest, ":"); f.superDigest != "" && (!ok || user == "" || hash == "") {
		return usagef("--super-digest: it is user:base64hash, as zkctl digest prints it")
	}
	if f.logLevel != "off" {
		if err := f.level.UnmarshalText([]byte(f.logLevel)); err != nil {
			return usagef("--log-level %s: it is debug, info, warn, error or off", f.logLevel)
		}
	}
	if err := f.checkMembers(given); err != nil {
		return err
	}
	return f.checkTLS()
}

func (f *serveFlags) checkMembers(given func(string) bool) error {
	if f.voters < 0 || f.voters > 15 || f.voters == 0 && given("voters") {
		return usagef("--voters %d: from 1 to 15, best an odd number", f.voters)
	}
	if f.dev < 0 || f.dev > 7 || f.dev == 0 && given("dev-cluster") {
		return usagef("--dev-cluster %d: from 1 to 7 members", f.dev)
	}
	if f.dev > 0 {
		for _, name := range [...]string{"member", "id", "peer-addr", "join", "discover"} {
			if given(name) {
				return usagef("--dev-cluster names its members by itself: leave --%s away", name)
			}
		}
		if !given("words") {
			f.words = []string{"*"} // so that every command can be tried
		}
		return nil
	}
	if f.observer && len(f.join) == 0 && f.discover == "" {
		return usagef("--observer needs --join or --discover")
	}
	if f.discover != "" {
		if _, err := discover.Names(f.discover).Gathering(); err != nil {
			return usagef("--discover: %w", err)
		}
		switch {
		case len(f.members)+len(f.join) > 0:
			return usagef("--discover finds the members: leave --member and --join away")
		case f.peerAddr == "":
			return usagef("--discover needs --peer-addr")
		}
		return nil
	}
	if f.voters > 0 && f.id == "" {
		return usagef("--voters needs --id, and --member or --join")
	}
	for _, addr := range f.join {
		if err := hostPort(addr); err != nil {
			return usagef("--join: %w", err)
		}
	}
	if len(f.join) > 0 {
		switch {
		case len(f.members) > 0:
			return usagef("--join and --member: the ensemble knows its members already")
		case f.id == "" || f.dir == "" || f.peerAddr == "":
			return usagef("--join needs --id, --dir and --peer-addr")
		}
	}
	if len(f.members) == 0 {
		return nil
	}
	seen := map[string]bool{}
	for _, m := range f.members {
		id, addr, ok := strings.Cut(m, "=")
		if !ok || id == "" {
			return usagef("--member %q: it is id=host:port", m)
		}
		if err := hostPort(addr); err != nil {
			return usagef("--member %s: %w", m, err)
		}
		if _, port, _ := net.SplitHostPort(addr); port == "0" {
			return usagef("--member %s: the other members have to know the port", m)
		}
		if seen[id] || seen[addr] {
			return usagef("--member %s: its id or address is there twice", m)
		}
		seen[id], seen[addr] = true, true
		f.peers = append(f.peers, zk.Peer{ID: id, Addr: addr, Voter: true})
	}
	switch {
	case f.id == "":
		return usagef("--member needs --id: which of them is this one?")
	case !seen[f.id] && f.voters == 0:
		return usagef("--id %s is not among the --member flags; with --voters it can join through them", f.id)
	case !seen[f.id] && f.peerAddr == "":
		return usagef("--id %s is not among the --member flags: it needs --peer-addr", f.id)
	case f.dir == "":
		return usagef("--member needs --dir: a member that forgets its vote may break the ensemble")
	}
	return nil
}

func (f *serveFlags) checkTLS() error {
	switch {
	case (f.tls.cert == "") != (f.tls.key == ""):
		return usagef("--tls-cert and --tls-key go together")
	case f.tls.cert == "" && f.tls.ca != "":
		return usagef("--tls-ca needs --tls-cert and --tls-key")
	case f.tls.cert == "" && f.peerCA != "":
		return usagef("--peer-ca needs --tls-cert and --tls-key")
	case f.tls.cert == "" && f.plainToo:
		return usagef("--plain-too is for a port with TLS")
	case f.secretFile != "" && f.peerCA != "":
		return usagef("--secret-file and --peer-ca are two ways to the same: leave one away")
	case f.secretFile != "" && f.id == "":
		return usagef("--secret-file needs --id")
	}
	f.certs.id = f.id
	return f.certs.load(certFiles{
		cert: textFile{name: f.tls.cert}, key: textFile{name: f.tls.key}, clientCA: textFile{name: f.tls.ca}, peerCA: textFile{name: f.peerCA},
		secret: textFile{name: f.secretFile},
	})
}

// secretCommand makes what --secret-file wants.
func secretCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "secret",
		Short: "Print a new secret for serve --secret-file",
		Long: "Print a new secret. Give all members the same one, with zkctl serve --secret-file: they then accept each\n" +
			"other, and nobody else.",
		Example: "  zkctl secret > secret",
		Args:    arguments(0, 0),
		RunE: func(*cobra.Command, []string) error {
			_, err := fmt.Fprintln(a.out, transport.NewSecret())
			return err
		},
	}
}

// digestCommand makes what --super-digest wants, and ACLs.
func digestCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "digest [USER:PASSWORD]",
		Short: "Hash a password for ACLs and for serve --super-digest",
		Long: "Print user:base64hash, which access control lists and zkctl serve --super-digest take instead of a\n" +
			"password. Without an argument it reads the standard input, so that the password does not get into the\n" +
			"history of your shell.",
		Example: "  zkctl digest super:secret",
		Args:    arguments(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var text string
			if len(args) > 0 {
				text = args[0]
			} else {
				line, err := bufio.NewReader(a.in).ReadString('\n')
				if err != nil && err != io.EOF {
					return err
				}
				text = strings.TrimRight(line, "\r\n")
			}
			if user, _, ok := strings.Cut(text, ":"); !ok || user == "" {
				return usagef("it is user:password")
			}
			_, err := fmt.Fprintln(a.out, zk.DigestID(text))
			return err
		},
	}
}

func (f *serveFlags) logger(w io.Writer) *slog.Logger {
	if f.logLevel == "off" {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: f.level}))
}

// seat is one member with its port.
type seat struct {
	member *zk.Member
	server *wire.Server
	client net.Listener
}

// open opens a member and listens for clients.
func (f *serveFlags) open(ctx context.Context, cfg zk.Config, clientAddr string) (*seat, error) {
	client, err := net.Listen("tcp", clientAddr)
	if err != nil {
		if cfg.Transport != nil {
			cfg.Transport.Close()
		}
		return nil, err
	}
	cfg.MinTimeout, cfg.MaxTimeout = f.minTimeout, f.maxTimeout
	cfg.SessionTimeout = min(max(10*time.Second, f.minTimeout), f.maxTimeout)
	cfg.Voters = f.voters
	cfg.SuperDigest, cfg.EnforceQuota, cfg.ReapInterval = f.superDigest, f.enforceQuota, f.reapInterval
	m, err := zk.Open(ctx, cfg)
	if err != nil {
		client.Close()
		return nil, err
	}
	s := &wire.Server{
		Member: m, TLS: f.certs.forClients(), OnePort: f.plainToo, Words: f.words, Tick: f.tick, ReadOnly: f.readOnly, Reconfig: f.reconfig, Logger: cfg.Logger,
		LocalSessions: f.local, UpgradeLocalSessions: f.upgradeLocal,
		Limits: wire.Limits{PerAddress: f.perAddress},
	}
	if f.perAddress == 0 {
		s.Limits.PerAddress = -1
	}
	return &seat{m, s, client}, nil
}

// seats opens what the flags describe.
func (f *serveFlags) seats(ctx context.Context, log *slog.Logger) (list []*seat, err error) {
	defer func() {
		if err != nil {
			for _, s := range list {
				s.client.Close()
				s.member.Close()
			}
			list = nil
		}
	}()
	if f.dev > 0 {
		return f.devSeats(ctx, log)
	}
	cfg := zk.Config{ID: f.id, Dir: f.dir, Peers: f.peers, Join: f.join, NonVoter: f.observer, Zone: f.zone, Logger: log}
	if f.discover != "" {
		cfg.Discover = discover.Names(f.discover)
	}
	listen := f.peerAddr
	for _, p := range f.peers {
		if p.ID != f.id {
			continue
		}
		if cfg.Advertise = p.Addr; listen == "" {
			listen = p.Addr
		}
	}
	if listen != "" {
		if cfg.Transport, err = f.certs.listen(listen); err != nil {
			return nil, err
		}
	}
	s, err := f.open(ctx, cfg, f.clientAddr)
	if err != nil {
		return nil, err
	}
	return []*seat{s}, nil
}

// serve runs the seats until ctx ends or a member stops by itself.
func (f *serveFlags) serve(ctx context.Context, out, errOut io.Writer) (err error) {
	log := f.logger(errOut)
	if advice := f.hostless(); advice != "" {
		log.Warn(advice)
	}
	f.certs.log = log
	f.certs.current() // says what has expired
	idle := time.NewTicker(lookIdle)
	defer idle.Stop()
	list, err := f.seats(ctx, log)
	if err != nil {
		return err
	}
	failed := make(chan error, len(list))
	for _, s := range list {
		serve := s.server.Serve
		if s.server.TLS != nil && !f.plainToo {
			serve = s.server.ServeTLS
		}
		go func() { failed <- serve(s.client) }()
	}
	running := len(list)
	defer func() {
		err = errors.Join(err, shutdown(list))
		for range running {
			if e := <-failed; !errors.Is(e, wire.ErrServerClosed) && !errors.Is(e, zk.ErrClosed) {
				err = errors.Join(err, e)
			}
		}
	}()

	page := ""
	if f.adminAddr != "" {
		c, err := f.openConsole(list[0], log)
		if err != nil {
			return err
		}
		defer c.close()
		page = " admin=http://" + c.listen.Addr().String() + "/"
	}

	ready := make(chan error, 1)
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for _, s := range list {
			err := s.announce(waiting)
			if s.member.Err() != nil { // it has stopped by itself: then its port ends too, and says why
				return
			}
			if err != nil {
				ready <- err
				return
			}
		}
		ready <- nil
	}()
	for {
		select {
		case err := <-ready:
			switch {
			case ctx.Err() != nil:
				return nil
			case err != nil:
				return err
			}
			fmt.Fprintln(out, f.announcement(list)+page)
		case err := <-failed:
			if running--; running > 0 && errors.Is(err, zk.ErrNotMember) { // of several in this process: it was removed
				continue
			}
			return fmt.Errorf("the client port has ended: %w", err)
		case <-idle.C:
			f.certs.current()
		case <-ctx.Done():
			return nil
		}
	}
}

// announce waits until the seat serves and tells the ensemble where, also if it was elsewhere before.
func (s *seat) announce(ctx context.Context) error {
	if err := s.server.Ready(ctx); err != nil {
		return err
	}
	addr := s.client.Addr().(*net.TCPAddr)
	host := addr.IP.String()
	if addr.IP.IsUnspecified() { // no place to dial: take the host that other members dial
		var err error
		if host, _, err = net.SplitHostPort(s.member.Addr()); err != nil {
			return nil // a member alone, whose clients have an address already
		}
	}
	return s.member.SetClientAddr(ctx, net.JoinHostPort(host, strconv.Itoa(addr.Port)))
}

// announcement is the line that says that it serves.
func (f *serveFlags) announcement(list []*seat) string {
	var clients []string
	for _, s := range list {
		clients = append(clients, s.client.Addr().String())
	}
	if f.dev > 0 {
		return fmt.Sprintf("serving members=%d client=%s", len(list), strings.Join(clients, ","))
	}
	line := fmt.Sprintf("serving id=%s client=%s", list[0].member.ID(), clients[0])
	if peer := list[0].member.Addr(); peer != "" {
		line += " peer=" + peer
	}
	return line
}

// shutdownPatience bounds the farewell to clients and to the ensemble.
const shutdownPatience = 5 * time.Second

// shutdown ends the ports and then the members, all at a time.
func shutdown(list []*seat) error {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownPatience)
	defer cancel()
	each := func(fn func(*seat) error) error {
		results := make(chan error, len(list))
		for _, s := range list {
			go func() { results <- fn(s) }()
		}
		var err error
		for range list {
			err = errors.Join(err, <-results)
		}
		return err
	}
	err := each(func(s *seat) error { return s.server.Shutdown(ctx) })
	return errors.Join(err, each(func(s *seat) error { return s.member.Shutdown(ctx) }))
}
