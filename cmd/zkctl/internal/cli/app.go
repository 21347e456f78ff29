// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/interrupt"
	"github.com/zk/zk/cmd/zkctl/internal/supervisor"
	"github.com/spf13/cobra"
)

// app holds the state of one run of zkctl. It creates the components that the
// commands share, and builds the tree of cobra commands.
type app struct {
	conn   *connector
	out    *printer
	stdin  *input
	events *eventPrinter
	shell  *shell

	releaseInterrupts func() // lets the next SIGINT kill the process
}

// newApp returns an app that uses the given standard streams. life is a context
// that lasts as long as the program. Unlike the context of a command, it is not
// canceled by Ctrl-C.
func newApp(life context.Context, releaseInterrupts func(), in io.Reader, out, errOut io.Writer) *app {
	p := &printer{out: interrupt.Writer(out), err: interrupt.MessageWriter(errOut), stdout: out, stderr: errOut}
	a := &app{
		conn: &connector{out: p}, out: p, stdin: &input{in: in, prompts: p.err}, events: &eventPrinter{out: p},
		releaseInterrupts: releaseInterrupts,
	}
	a.shell = &shell{
		conn: a.conn, out: a.out, stdin: a.stdin, events: a.events,
		life: life, commands: a.commands, execute: a.execute, check: a.check,
	}
	return a
}

// Main runs the program with its arguments, and returns the exit code.
func Main(args []string) int {
	if len(args) > 2 && args[0] == supervisor.Arg {
		return report(os.Stderr, supervisor.Main(args[1], args[2:]))
	}
	a := newApp(interrupt.Catch(), interrupt.Release, os.Stdin, os.Stdout, os.Stderr)
	code := report(a.out.err, untilSignal(a.execute, args))
	interrupt.Release() // let Ctrl-C kill zkctl, because closing the session may hang on a stalled server
	a.conn.close()
	// If Ctrl-C arrived between two commands of a script, kill this process
	// with SIGINT instead of exiting normally. Do so even if the script has
	// ended without an error, because Ctrl-C may have closed the pipe that
	// supplies the script before all commands were read.
	if a.shell.reading {
		interrupt.Raise()
	}
	return code
}

// untilSignal runs a command with a context that SIGINT and SIGTERM cancel.
// After such a signal, the command's work may be incomplete, so untilSignal
// returns context.Canceled instead of the command's result. A command for which
// a signal is a normal way to end calls interrupt.Accept to prevent that.
func untilSignal(execute func(context.Context, []string) error, args []string) error {
	err := execute(interrupt.Context(), args)
	return cmp.Or(interrupt.Err(), err)
}

// report prints an error and returns its exit code.
func report(to io.Writer, err error) int {
	code := exit.Code(err)
	if _, ok := errors.AsType[exit.Status](err); ok {
		return code
	}
	if err != nil && code != exit.Interrupted {
		fmt.Fprintf(to, "zkctl: %v%s\n", err, loginAdvice(err))
	}
	return code
}

func (a *app) execute(ctx context.Context, args []string) error {
	return a.dispatch(ctx, a.commands(), args, a.out.out)
}

// check validates a command line without running the command. It returns the
// error that execute would return for a wrong command name, wrong flags or a
// wrong number of arguments.
func (a *app) check(ctx context.Context, args []string) error {
	root := a.commands()
	if cmd, _, err := root.Find(args); err == nil {
		cmd.RunE = func(*cobra.Command, []string) error { return nil }
	}
	return a.dispatch(ctx, root, args, io.Discard)
}

// dispatch runs the subcommand of root that args select. Help text is written
// to out.
func (a *app) dispatch(ctx context.Context, root *cobra.Command, args []string, out io.Writer) error {
	// ZooKeeper's zkCli writes the long flags of reconfig with a single dash,
	// so accept that form too.
	if cmd, _, err := root.Find(args); err == nil && cmd.Name() == "reconfig" {
		args = slices.Clone(args)
		for j := range args {
			name, _, _ := strings.Cut(args[j], "=")
			if slices.Contains([]string{"-add", "-remove", "-members", "-file"}, name) {
				args[j] = "-" + args[j]
			}
		}
	}
	root.SetArgs(args)
	root.SetIn(a.stdin.in)
	root.SetOut(out)
	root.SetErr(a.out.err)
	return root.ExecuteContext(ctx)
}

// commands builds the tree of cobra commands. It is used for the command line,
// for scripts and for the interactive shell.
func (a *app) commands() *cobra.Command {
	var showVersion bool // not cobra's built-in flag, which would hide the error for an unknown command
	root := &cobra.Command{
		Use:   "zkctl",
		Short: "Work with a ZooKeeper ensemble, or run one",
		Long: "zkctl reads and changes znodes, shows how an ensemble is doing, and manages its members. " +
			"It works with\n" +
			"services that embed zk, and with Apache ZooKeeper.\n\n" +
			"Without a command it starts a shell. If the standard input is not a terminal, " +
			"it runs the commands that\n" +
			"it reads there.",
		Example: "  zkctl serve --dev-cluster 3    # an ensemble to try things out; leave it running\n" +
			"  zkctl create /app 'hello, world'\n" +
			"  zkctl get /app",
		SilenceErrors: true,
		SilenceUsage:  true,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				if like := cmd.SuggestionsFor(args[0]); len(like) > 0 {
					return exit.Usagef("unknown command %q: did you mean %s?", args[0], strings.Join(like, " or "))
				}
				return exit.Usagef("unknown command %q; see zkctl help", args[0])
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if showVersion {
				return a.versionCommand().RunE(cmd, args)
			}
			if a.shell.running {
				return nil
			}
			return a.shell.run()
		},
	}
	root.SuggestionsMinimumDistance = 2
	root.Flags().BoolVarP(&showVersion, "version", "v", false, "version for zkctl")
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error { return exit.AsUsage(err) })
	root.CompletionOptions.HiddenDefaultCmd = a.shell.running
	if !a.shell.running {
		flags := root.PersistentFlags()
		flags.StringVar(&a.conn.servers, "server", envOr("ZK_SERVERS", "127.0.0.1:2181"),
			"servers to connect to, `host:port,...[/chroot]`; $ZK_SERVERS sets the default")
		flags.BoolVar(&a.conn.wait, "wait-for-server", false, "keep trying until --timeout if no server is listening")
		root.Flags().StringVarP(&a.shell.file, "file", "f", "", "run the commands in this `file`")
		flags.DurationVar(&a.conn.timeout, "timeout", 10*time.Second,
			"how long a command may take, and the session timeout to ask for")
		flags.StringArrayVar(&a.conn.auth, "auth", nil, "`identity` to use: digest:user:password, "+
			"sasl:user:password, or @FILE with one of them on each line; can be repeated")
		flags.StringVarP(&a.out.format, "output", "o", "text", "output `format`: text, json or raw")
		flags.StringVar(&a.conn.tls.CA, "ca", "", "connect over TLS, and trust the CAs in this PEM `file`")
		flags.StringVar(&a.conn.tls.Cert, "cert", "", "client certificate, a PEM `file`; needs --key")
		flags.BoolVar(&a.conn.readOnly, "read-only", false,
			"accept a server that has lost its quorum and only serves reads")
		flags.Var(&a.conn.maxRequest, "max-request-bytes",
			"size of the largest request to send, if the servers accept more than the usual 1048575")
		flags.BoolVar(&a.conn.legacy, "legacy", false, "use only ZooKeeper 3.4 features, for servers older than 3.6")
		flags.StringVar(&a.conn.tls.Key, "key", "", "private key of --cert, a PEM `file`")
		root.Flags().StringVar(&a.shell.syntax, "syntax", syntaxAuto,
			"quoting rules for scripts: sh, zkcli, or auto (sh, but rejects lines that look written for zkCli)")
	}
	root.PersistentPreRunE = a.checkInput
	hideUnreadFlags(root)
	add := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
		for _, cmd := range commands {
			cmd.GroupID = title
			root.AddCommand(cmd)
			for _, cmd := range append(cmd.Commands(), cmd) {
				cmd.DisableFlagsInUseLine = true // Use already lists the flags
			}
		}
	}
	znodes := &znodeCommands{a.conn, a.out, a.stdin, a.events}
	jobs := &jobCommands{a.conn, a.out, a.stdin, a.releaseInterrupts}
	ensemble := &ensembleCommands{a.conn, a.out, a.events}
	local := &localCommands{a.out, a.stdin}
	add("Znodes",
		znodes.lsCommand(), znodes.getCommand(), znodes.statCommand(), znodes.watchCommand(),
		znodes.createCommand(), znodes.setCommand(), znodes.editCommand(), znodes.deleteCommand(),
		znodes.deleteAllCommand(), znodes.getACLCommand(), znodes.setACLCommand(), znodes.setQuotaCommand(),
		znodes.listQuotaCommand(), znodes.delQuotaCommand(), znodes.countCommand(),
		znodes.ephemeralsCommand(), znodes.syncCommand(),
	)
	add("Locks, backups and copies",
		jobs.lockCommand(), jobs.backupCommand(), jobs.restoreCommand(), jobs.exportCommand(),
		jobs.importCommand(), jobs.migrateCommand(),
	)
	add("Job queues and schedules",
		(&queueCommands{a.conn, a.out, a.stdin}).command(), (&scheduleCommands{a.conn, a.out}).command(),
	)
	add("Shards", shardsCommand(a.conn, a.out))
	add("Servers and members",
		ensemble.statusCommand(), ensemble.topCommand(), ensemble.membersCommand(),
		ensemble.sessionsCommand(), ensemble.wordCommand(), ensemble.configCommand(),
		ensemble.reconfigCommand(), znodes.whoAmICommand(),
	)
	if a.shell.running {
		add("This shell",
			a.shell.addAuthCommand(), a.shell.addWatchCommand(), znodes.removeWatchesCommand(),
			a.shell.connectCommand(), a.shell.closeCommand(), a.shell.historyCommand(), a.shell.redoCommand(),
			a.shell.printWatchesCommand(),
		)
	} else {
		add("Run a member",
			local.serveCommand(), local.secretCommand(), local.digestCommand(), local.inspectCommand(),
			local.recoverCommand(), ensemble.recoverQuorumCommand(a.stdin),
		)
	}
	root.AddCommand(a.versionCommand())
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages ", ".FlagUsagesWrapped 110 "))
	return root
}

// version returns the module's version, or the commit that the program was built
// from.
func version() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	return info.Main.Version + " " + info.GoVersion
}

func (a *app) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Args: arguments(0, 0),
		RunE: func(*cobra.Command, []string) error { return a.out.print("zkctl " + version() + "\n") },
	}
}

func envOr(name, def string) string {
	if v := os.Getenv(name); v != "" {
		return v
	}
	return def
}

// arguments returns a validator that accepts a number of positional arguments
// in the range [from, to].
func arguments(from, to int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < from || len(args) > to {
			return exit.Usagef("usage: zkctl %s", cmd.Use)
		}
		return nil
	}
}
