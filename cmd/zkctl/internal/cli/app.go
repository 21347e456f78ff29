// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/zk/zk/wire"
	"github.com/spf13/cobra"
)

// app is one run of the program. A shell runs many commands, one after the other, on one client.
type app struct {
	in       io.Reader
	out, err io.Writer

	servers  string
	timeout  time.Duration
	wait     bool
	file     string
	auth     []string
	output   string
	readOnly bool
	legacy   bool
	tls      tlsFiles

	life            context.Context // of the program: an interrupt does not end it
	letInterruptsBe func()          // makes interrupts somebody else's matter
	client          *wire.Client    // opened by the first command that needs it
	shell           bool
	told            bool                                // that the session's timeout is not --timeout
	watchBuffer     int                                 // of the client; 0 for its default
	quiet           atomic.Bool                         // a shell does not print events: see printwatches
	history         []string                            // of a shell
	shown           time.Time                           // when progress was last shown
	ask             func(prompt string) (string, error) // of a shell's line editor
}

// Main runs the program with its arguments, and returns the exit code.
func Main(args []string) int {
	a := &app{in: os.Stdin, out: os.Stdout, err: os.Stderr}
	if len(args) > 2 && args[0] == supervisorArg {
		return a.report(a.supervise(args[1], args[2:]))
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	return a.run(ctx, args)
}

// run executes the command line and returns the exit code.
func (a *app) run(ctx context.Context, args []string) int {
	defer a.close()
	a.life = ctx
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt)
	defer stop()
	a.letInterruptsBe = stop
	return a.report(a.execute(ctx, args))
}

func (a *app) execute(ctx context.Context, args []string) error {
	root := a.commands()
	if i := slices.Index(args, "reconfig"); i >= 0 { // ZooKeeper's own command line tool writes long flags with one dash
		args = slices.Clone(args)
		for j := i; j < len(args); j++ {
			if name, _, _ := strings.Cut(args[j], "="); slices.Contains([]string{"-add", "-remove", "-members", "-file"}, name) {
				args[j] = "-" + args[j]
			}
		}
	}
	root.SetArgs(args)
	root.SetIn(a.in)
	root.SetOut(a.out)
	root.SetErr(a.err)
	return root.ExecuteContext(ctx)
}

// report tells of an error and returns its exit code.
func (a *app) report(err error) int {
	code := exitCode(err)
	if _, ok := errors.AsType[childStatus](err); ok {
		return code
	}
	if err != nil && code != exitInterrupted {
		fmt.Fprintf(a.err, "zkctl: %v\n", err)
	}
	return code
}

// commands is the tree of commands, which one-shot use, scripts and the shell have in common.
func (a *app) commands() *cobra.Command {
	root := &cobra.Command{
		Use:   "zkctl",
		Short: "Work with a ZooKeeper ensemble, or run one",
		Long: "zkctl reads and changes znodes, shows how an ensemble is doing, and manages its members. It works with\n" +
			"services that embed zk, and with Apache ZooKeeper.\n\n" +
			"Without a command it starts a shell. If the standard input is not a terminal, it runs the commands that\n" +
			"it reads there.",
		Example: "  zkctl serve --dev-cluster 3    # an ensemble to try things out; leave it running\n" +
			"  zkctl create /app 'hello, world'\n" +
			"  zkctl get /app",
		SilenceErrors: true,
		SilenceUsage:  true,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				if like := cmd.SuggestionsFor(args[0]); len(like) > 0 {
					return usagef("there is no command %q: do you mean %s?", args[0], strings.Join(like, " or "))
				}
				return usagef("there is no command %q; see zkctl help", args[0])
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if a.shell {
				return nil
			}
			return a.runShell()
		},
		Version: version(),
	}
	root.SuggestionsMinimumDistance = 2
	root.SetVersionTemplate("zkctl {{.Version}}\n")
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error { return usageError{err} })
	root.CompletionOptions.HiddenDefaultCmd = a.shell
	if !a.shell {
		flags := root.PersistentFlags()
		flags.StringVar(&a.servers, "server", envOr("ZK_SERVERS", "127.0.0.1:2181"), "servers to connect to, `host:port,...[/chroot]`; $ZK_SERVERS sets the default")
		flags.BoolVar(&a.wait, "wait-for-server", false, "keep trying until --timeout if no server is listening")
		root.Flags().StringVarP(&a.file, "file", "f", "", "run the commands in this `file`")
		flags.DurationVar(&a.timeout, "timeout", 10*time.Second, "how long a command may take, and the session timeout to ask for")
		flags.StringArrayVar(&a.auth, "auth", nil, "identity to use, `digest:user:password`; can be repeated")
		flags.StringVarP(&a.output, "output", "o", "text", "output `format`: text, json or raw")
		flags.StringVar(&a.tls.ca, "ca", "", "connect over TLS, and trust the authorities in this PEM `file`")
		flags.StringVar(&a.tls.cert, "cert", "", "client certificate, a PEM `file`; needs --key")
		flags.BoolVar(&a.readOnly, "read-only", false, "accept a server that has lost its quorum and only serves reads")
		flags.BoolVar(&a.legacy, "legacy", false, "use only what ZooKeeper 3.4 knows, for servers older than 3.6")
		flags.StringVar(&a.tls.key, "key", "", "private key of --cert, a PEM `file`")
		root.PersistentPreRunE = func(*cobra.Command, []string) error { return a.check() }
	}
	add := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
		for _, cmd := range commands {
			cmd.GroupID = title
			root.AddCommand(cmd)
			for _, cmd := range append(cmd.Commands(), cmd) {
				cmd.DisableFlagsInUseLine = true // it says which flags there are
			}
		}
	}
	add("Znodes", a.lsCommand(), a.getCommand(), a.statCommand(), a.watchCommand(),
		a.createCommand(), a.setCommand(), a.editCommand(), a.deleteCommand(), a.deleteAllCommand(),
		a.getACLCommand(), a.setACLCommand(), a.setQuotaCommand(), a.listQuotaCommand(), a.delQuotaCommand(),
		a.countCommand(), a.ephemeralsCommand(), a.syncCommand())
	add("Locks, backups and copies", a.lockCommand(), a.backupCommand(), a.restoreCommand(), a.exportCommand(), a.importCommand(), a.migrateCommand())
	add("Servers and members", a.statusCommand(), a.topCommand(), a.membersCommand(), a.sessionsCommand(), a.wordCommand(),
		a.configCommand(), a.reconfigCommand(), a.whoAmICommand())
	if a.shell {
		add("This shell", a.addAuthCommand(), a.addWatchCommand(), a.removeWatchesCommand(), a.connectCommand(), a.closeCommand(), a.historyCommand(), a.redoCommand(), a.printWatchesCommand())
	} else {
		add("Run a member", serveCommand(a), secretCommand(a), digestCommand(a), inspectCommand(a), recoverCommand(a))
	}
	root.AddCommand(versionCommand(a))
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages ", ".FlagUsagesWrapped 110 "))
	return root
}

// version is that of the module, or of the commit that it was built from.
func version() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	return info.Main.Version + " " + info.GoVersion
}

func versionCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Args: arguments(0, 0),
		RunE: func(*cobra.Command, []string) error { return a.print("zkctl " + version() + "\n") },
	}
}

// check looks at the flags that all commands have.
func (a *app) check() error {
	switch a.output {
	case "text", "json", "raw":
	default:
		return usagef("--output %s: it is text, json or raw", a.output)
	}
	if a.timeout <= 0 {
		return usagef("--timeout %v: it must be positive", a.timeout)
	}
	if (a.tls.cert == "") != (a.tls.key == "") {
		return usagef("--cert and --key go together")
	}
	return nil
}

func envOr(name, def string) string {
	if v := os.Getenv(name); v != "" {
		return v
	}
	return def
}

// arguments makes a command take from so many arguments to so many.
func arguments(from, to int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < from || len(args) > to {
			return usagef("usage: zkctl %s", cmd.Use)
		}
		return nil
	}
}
