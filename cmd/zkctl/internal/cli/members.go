// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/cmd/zkctl/internal/zoocfg"
	"github.com/spf13/cobra"
)

// configMember describes one member, as parsed from its line in the ensemble's
// configuration.
type configMember struct {
	ID      string `json:"id"`
	Number  string `json:"number"`            // the N of server.N, which ZooKeeper clients use as the ID
	Addr    string `json:"addr"`              // the address at which other members reach it
	Role    string `json:"role"`              // participant or observer
	Clients string `json:"clients,omitempty"` // the host:port at which it serves clients

	line string
}

// ensembleCommands implements the commands that show the status of the servers
// and change the ensemble's membership.
type ensembleCommands struct {
	conn   *connector
	out    *printer
	events *eventPrinter
}

// parseConfig parses the ensemble's configuration in ZooKeeper's format. Each
// member has a line "server.N=HOST:PORT:PORT:ROLE;CLIENT". If a member's ID is
// not a number, an additional line "#name.N=ID" gives that ID.
func parseConfig(config string) (list []configMember, version string) {
	names := map[string]string{}
	for line := range strings.Lines(config) {
		line = strings.TrimSpace(line)
		key, value, _ := strings.Cut(line, "=")
		if n, ok := strings.CutPrefix(key, "#name."); ok {
			names[n] = value
		}
		if key == "version" {
			version = value
		}
		n, ok := strings.CutPrefix(key, "server.")
		if !ok {
			continue
		}
		s := configMember{ID: n, Number: n, Role: "participant", line: line}
		value, s.Clients, _ = strings.Cut(value, ";")
		if rest, ok := strings.CutSuffix(value, ":observer"); ok {
			value, s.Role = rest, "observer"
		}
		value = strings.TrimSuffix(value, ":participant")
		if i := strings.LastIndexByte(value, ':'); i > 0 {
			value = value[:i] // drop the second port, which ZooKeeper uses for elections
		}
		s.Addr = value
		list = append(list, s)
	}
	for i := range list {
		if name := names[list[i].Number]; name != "" {
			list[i].ID = name
		}
	}
	return list, version
}

func (g *ensembleCommands) configCommand() *cobra.Command {
	var clients, watch, withStat bool
	cmd := &cobra.Command{
		Use:   "config [-c] [-w] [-s]",
		Short: "Print the ensemble's configuration",
		Long:  "Print the ensemble's configuration, in the form that ZooKeeper's clients read.",
		Args:  arguments(0, 0),
	}
	cmd.RunE = g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
		text, st, err := c.Config(ctx)
		if err != nil {
			return err
		}
		list, version := parseConfig(text)
		switch {
		case g.out.format == "json":
			err = g.out.printJSON(struct {
				Version string         `json:"version"`
				Servers []configMember `json:"servers"`
				Stat    *jsonStat      `json:"stat"`
			}{version, append([]configMember{}, list...), toJSON(st)})
		case clients:
			var addrs []string
			for _, s := range list {
				if s.Clients != "" {
					addrs = append(addrs, s.Clients)
				}
			}
			err = g.out.print(version + " " + strings.Join(addrs, ",") + "\n")
		default:
			if withStat {
				text += "\n" + strings.TrimSuffix(statText(st), "\n")
			}
			err = g.out.print(text + "\n")
		}
		if err != nil || !watch {
			return err
		}
		if strings.Contains(g.conn.servers, "/") {
			return exit.Usagef("-w: the configuration is outside of the chroot: give --server without one")
		}
		_, _, ch, err := c.GetW(g.events.watchContext(cmd), "/zookeeper/config")
		return g.events.awaitEvent(cmd, ch, err)
	})
	flags := cmd.Flags()
	flags.BoolVarP(&clients, "clients", "c", false, "print only the version and the client addresses")
	flags.BoolVarP(&watch, "watch", "w", false, watchHelp)
	flags.BoolVarP(&withStat, "stat", "s", false, "also print the Stat")
	return cmd
}

func (g *ensembleCommands) reconfigCommand() *cobra.Command {
	var add, remove, members, version, file string
	var withStat bool
	cmd := &cobra.Command{
		Use:   "reconfig [-s] [-v VERSION] {[--add SERVERS] [--remove IDS] | --members SERVERS | --file FILE}",
		Short: "Change the members, as ZooKeeper's own tool does",
		Long: "Change the members of the ensemble, as ZooKeeper's own tool does. zkctl members is easier.\n" +
			"\n" +
			"SERVERS is a list of server.ID=HOST:PORT:PORT[:ROLE];[HOST:]PORT, and IDS a list of ids, with commas\n" +
			"between them. FILE has one server per line, as zkctl config prints them. The flags may also have one\n" +
			"dash: -add, -remove, -members, -file.",
		Example: "  zkctl reconfig -remove 3 -add 'server.4=10.0.0.4:2888:3888;2181'",
		Args:    arguments(0, 0),
	}
	cmd.RunE = g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
		from := int64(-1)
		if version != "" {
			v, err := strconv.ParseInt(strings.TrimPrefix(version, "0x"), 16, 64)
			if err != nil {
				return exit.Usagef("-v %s: expected the version that config prints, in hex", version)
			}
			from = v
		}
		if file != "" {
			var err error
			if members, err = readMembers(file); err != nil {
				return err
			}
		}
		if members == "" == (add == "" && remove == "") {
			return exit.Usagef("usage: zkctl %s", cmd.Use)
		}
		split := func(s string) []string {
			return strings.FieldsFunc(s, func(r rune) bool { return r == ',' })
		}
		return g.reconfigure(ctx, c, split(add), split(remove), split(members), from, withStat)
	})
	flags := cmd.Flags()
	flags.StringVar(&add, "add", "", "`servers` to add or to change")
	flags.StringVar(&remove, "remove", "", "`ids` of servers to remove")
	flags.StringVar(&members, "members", "", "the complete list of `servers`")
	flags.StringVar(&file, "file", "", "`file` with the complete list of servers")
	flags.StringVarP(&version, "version", "v", "", "change it only if the configuration has this version, in hex")
	flags.BoolVarP(&withStat, "stat", "s", false, "also print the new Stat")
	return cmd
}

// serverLike matches the two ports in a server's address, HOST:PORT:PORT. It is
// used to recognize a server line whose key is misspelled.
var serverLike = regexp.MustCompile(`:\d+:\d+`)

// readMembers reads the server lines from the file of reconfig --file, and
// returns them as the comma-separated list that --members takes. The file may
// be a complete zoo.cfg.
//
// If a line looks like a server but its key is misspelled, readMembers fails.
// Skipping that line would remove the server from the ensemble.
func readMembers(file string) (string, error) {
	settings, err := zoocfg.ReadSettings(file)
	if err != nil {
		return "", err
	}
	var servers []string
	for _, s := range settings {
		switch {
		case strings.HasPrefix(s.Key, "server."):
			servers = append(servers, s.Key+"="+s.Value)
		case serverLike.MatchString(s.Key+":"+s.Value) && net.ParseIP(strings.Trim(s.Value, "[]")) == nil:
			return "", s.Errorf("a server line must begin with server.ID=")
		case strings.HasPrefix(s.Key, "group.") || strings.HasPrefix(s.Key, "weight."):
			return "", s.Errorf("reconfig cannot set groups and weights")
		}
	}
	if len(servers) == 0 {
		return "", exit.Usagef("%s has no server.ID=...", file)
	}
	return strings.Join(servers, ","), nil
}

// reconfigAdvice maps the error code of a rejected membership change to advice
// for the user. The advice is kept here because servers send only the code, and
// no reason.
var reconfigAdvice = map[zk.Code]string{
	zk.ErrReconfigDisabled: "edit server.N or --member and restart the servers in turn, " +
		"or start them with reconfigEnabled=true or zkctl serve --reconfig",
	zk.ErrUnimplemented: "the server runs standalone, or does not allow it: " +
		"restart it with server.N, standaloneEnabled=false and reconfigEnabled=true, or with --member and --reconfig",
	zk.ErrNoAuth: "it needs write permission on that znode: log in as the super user, with --auth",
	zk.ErrBadArguments: "a server is server.ID=HOST:PORT:PORT[:ROLE];[HOST:]PORT, with an id and addresses of its " +
		"own, and enough voters must remain",
	zk.ErrNoQuorumForConfig: "most of the remaining voters must be running, and a new voter, or one that moves, " +
		"must already run at its new address; zkctl status shows which servers do",
}

// noteKeptAddrs warns the user if a reconfiguration has not changed a server's
// client address as requested. That can happen because a running member
// publishes its own client address. lines are the server lines of the request,
// and now is the resulting configuration.
func (g *ensembleCommands) noteKeptAddrs(lines []string, now []configMember) {
	for _, line := range lines {
		id, rest, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "server."), "=")
		_, wanted, _ := strings.Cut(rest, ";")
		wanted, _, _ = strings.Cut(wanted, ";") // a port for TLS may follow
		for _, m := range now {
			if (m.ID == id || m.Number == id) && wanted != "" && !mayBeSameAddr(wanted, m.Clients) {
				g.out.Notef("the client address of %s is not %s yet: it will be once that server runs with it",
					m.ID, wanted)
			}
		}
	}
}

// mayBeSameAddr reports whether two addresses could be the same. The first has
// the form [HOST:]PORT, and the second has the form HOST:PORT. Host names are
// not resolved, so a host name is assumed to match any host.
func mayBeSameAddr(wanted, have string) bool {
	host, port, err := net.SplitHostPort(wanted)
	if err != nil {
		port = wanted
	}
	haveHost, havePort, _ := net.SplitHostPort(have)
	ip, haveIP := net.ParseIP(host), net.ParseIP(haveHost)
	return port == havePort && (ip == nil || haveIP == nil || ip.IsUnspecified() || ip.Equal(haveIP))
}

func (g *ensembleCommands) reconfigure(
	ctx context.Context, c *tree.Client, add, remove, members []string, from int64, withStat bool,
) error {
	text, st, err := c.Reconfig(ctx, add, remove, members, from)
	if advice, ok := reconfigAdvice[zk.CodeOf(err)]; ok {
		return fmt.Errorf("%w: %s", err, advice)
	} else if err != nil {
		return err
	}
	list, _ := parseConfig(text)
	g.noteKeptAddrs(slices.Concat(add, members), list)
	if g.out.format == "json" {
		return g.out.printJSON(list)
	}
	text += "\n"
	if withStat {
		text += statText(st)
	}
	return g.out.print(text)
}

func (g *ensembleCommands) membersCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "members",
		Short: "List, add, remove, promote or demote members",
		Long: "List the members of the ensemble, one per line.\n" +
			"\n" +
			"To change them, you need permission to write /zookeeper/config, and servers that allow it: start them\n" +
			"with zkctl serve --reconfig, or with reconfigEnabled=true in ZooKeeper.",
		Example: "  zkctl members\n" +
			"  zkctl members remove c --auth digest:super:secret",
		Args: arguments(0, 0),
		RunE: g.conn.connected(g.printMembers),
	}
	cmd.AddCommand(g.addMemberCommand(),
		g.changeMemberCommand("remove", "Remove a member", g.remove),
		g.changeMemberCommand("promote", "Promote an observer", g.promote),
		g.changeMemberCommand("demote", "Make a voter an observer", g.demote))
	return cmd
}

func listMembers(ctx context.Context, c *tree.Client) ([]configMember, error) {
	text, _, err := c.Config(ctx)
	list, _ := parseConfig(text)
	return list, err
}

func (g *ensembleCommands) printMembers(ctx context.Context, c *tree.Client, _ []string) error {
	members, err := listMembers(ctx, c)
	if err != nil {
		return err
	}
	if g.out.format == "json" {
		return g.out.printJSON(append([]configMember{}, members...))
	}
	if len(members) == 0 {
		g.out.Notef("a standalone server has no member list")
	}
	return g.out.table("ID\tROLE\tMEMBERS AT\tCLIENTS AT", func(w *tabwriter.Writer) {
		for _, m := range members {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", m.ID, m.Role, m.Addr, orDash(m.Clients))
		}
	})
}

func (g *ensembleCommands) addMemberCommand() *cobra.Command {
	var observer bool
	cmd := &cobra.Command{
		Use:   "add [--observer] ID=HOST:PORT",
		Short: "Add a member",
		Long: "Add a member at the address where the others reach it. It must be running, " +
			"unless you add it as an\n" +
			"observer. For Apache ZooKeeper, write ID=HOST:PORT:PORT;CLIENTPORT.",
		Example: "  zkctl members add d=10.0.0.4:7001\n" +
			"  zkctl members add --observer e=10.0.0.5:7001",
		Args: arguments(1, 1),
		RunE: g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			line, err := serverLine(args[0], observer)
			if err != nil {
				return err
			}
			return g.setServer(ctx, c, line)
		}),
	}
	cmd.Flags().BoolVar(&observer, "observer", false, "add it as an observer, without a vote")
	return cmd
}

// serverLine converts the argument of zkctl members add, ID=HOST:PORT, to a
// server line in ZooKeeper's configuration format.
func serverLine(arg string, observer bool) (string, error) {
	id, addr, ok := strings.Cut(arg, "=")
	addr, client, _ := strings.Cut(addr, ";")
	// ZooKeeper's format requires a second port, but zk's members do not use
	// one. If the user has given only one port, make up the second.
	if host, port, err := net.SplitHostPort(addr); err == nil && ok && host != "" {
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 {
			return "", exit.Usagef("%s has no port between 1 and 65535", addr)
		}
		addr += ":" + strconv.Itoa(int(n%65535)+1)
	}
	if !ok || id == "" || strings.Count(addr, ":") < 2 {
		return "", exit.Usagef("%q is not ID=HOST:PORT", arg)
	}
	role := "participant"
	if observer {
		role = "observer"
	}
	line := "server." + id + "=" + addr + ":" + role
	if client != "" {
		line += ";" + client
	}
	return line, nil
}

// setServer adds the server that a configuration line describes. If a server
// with that ID exists, setServer updates it instead.
func (g *ensembleCommands) setServer(ctx context.Context, c *tree.Client, line string) error {
	return g.reconfigure(ctx, c, []string{line}, nil, nil, -1, false)
}

// changeMemberCommand returns a subcommand of zkctl members that takes the ID
// of an existing member, looks that member up, and passes it to change.
func (g *ensembleCommands) changeMemberCommand(
	use, short string, change func(context.Context, *tree.Client, configMember) error,
) *cobra.Command {
	return &cobra.Command{
		Use: use + " ID", Short: short, Args: arguments(1, 1),
		RunE: g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			members, err := listMembers(ctx, c)
			if err != nil {
				return err
			}
			for _, m := range members {
				if m.ID == args[0] || m.Number == args[0] {
					return change(ctx, c, m)
				}
			}
			return exit.Usagef("there is no member %q", args[0])
		}),
		ValidArgsFunction: g.completeMember,
	}
}

func (g *ensembleCommands) completeMember(
	cmd *cobra.Command, args []string, _ string,
) (ids []string, _ cobra.ShellCompDirective) {
	ctx, cancel, c, err := g.conn.dial(contextOf(cmd))
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	defer cancel()
	if len(args) == 0 {
		members, _ := listMembers(ctx, c)
		for _, m := range members {
			ids = append(ids, m.ID)
		}
	}
	return ids, cobra.ShellCompDirectiveNoFileComp
}

func (g *ensembleCommands) remove(ctx context.Context, c *tree.Client, m configMember) error {
	return g.reconfigure(ctx, c, nil, []string{m.Number}, nil, -1, false)
}

func (g *ensembleCommands) promote(ctx context.Context, c *tree.Client, m configMember) error {
	if m.Role != "observer" {
		return exit.Usagef("%s is already a voter", m.ID)
	}
	return g.setServer(ctx, c, strings.Replace(m.line, ":observer", ":participant", 1))
}

func (g *ensembleCommands) demote(ctx context.Context, c *tree.Client, m configMember) error {
	if m.Role == "observer" {
		return exit.Usagef("%s is already an observer", m.ID)
	}
	return g.setServer(ctx, c, strings.Replace(m.line, ":participant", ":observer", 1))
}
