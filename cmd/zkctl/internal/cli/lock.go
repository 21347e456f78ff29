// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/interrupt"
	"github.com/zk/zk/cmd/zkctl/internal/lock"
	"github.com/zk/zk/cmd/zkctl/internal/supervisor"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/spf13/cobra"
)

func (g *jobCommands) lockCommand() *cobra.Command {
	var try bool
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "lock [--try] [--wait DURATION] PATH [[--] COMMAND [ARGUMENT...]]",
		Short: "Run a command under a lock, or show who holds it",
		Long: "Wait for the lock at PATH, run COMMAND, and release the lock when it ends. The exit code is that of\n" +
			"COMMAND. In $ZK_TOKEN it finds a number that grows with every holder. If the lock is lost, for example\n" +
			"because no server can be reached, COMMAND and all processes that it has started are stopped. The lock\n" +
			"is kept until its background processes have ended too, except for daemons.\n" +
			"\n" +
			"Without COMMAND, show who holds the lock and who waits for it, and since when. " +
			"This also shows who leads\n" +
			"an election.\n" +
			"\n" +
			"It is the same lock as recipes.Lock, Curator's InterProcessMutex and go-zookeeper's Lock.",
		Example: "  zkctl lock /locks/report ./report.sh\n" +
			"  zkctl lock --try /locks/report ./report.sh\n" +
			"  zkctl lock /locks/report",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) < 1 || len(args) == 2 && args[1] == "--" {
				return exit.Usagef("usage: zkctl %s", cmd.Use)
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				if try || wait != 0 {
					return exit.Usagef("--try and --wait need a COMMAND to run")
				}
				return g.conn.connected(g.printContenders)(cmd, args)
			}
			command := args[1:]
			if command[0] == "--" {
				command = command[1:]
			}
			program, err := exec.LookPath(command[0])
			if err != nil {
				return exit.AsUsage(err)
			}
			if wait < 0 {
				return exit.Usagef("--wait %v: it must not be negative", wait)
			}
			return g.runLocked(cmd.Context(), lock.Job{Path: args[0], Try: try, Wait: wait, Command: supervisor.Command{
				Args: append([]string{program}, command[1:]...), Env: os.Environ(),
				Stdin: g.stdin.in, Stdout: g.out.stdout, Stderr: g.out.stderr,
			}})
		},
		ValidArgsFunction: g.conn.complete,
	}
	cmd.Flags().SetInterspersed(false) // flags after PATH belong to COMMAND
	cmd.Flags().BoolVar(&try, "try", false, "do not wait: exit with code 5 if another client holds the lock")
	cmd.Flags().DurationVar(&wait, "wait", 0, "how long to wait for the lock; 0 means forever")
	return cmd
}

// runLocked runs the job's command under its lock. It uses recipes.Lock if the
// servers and flags support a zk.Session, and otherwise falls back to an
// implementation that needs only ZooKeeper's protocol.
func (g *jobCommands) runLocked(ctx context.Context, job lock.Job) error {
	var started bool
	job.OnStart = func() { started = true }
	defer func() { // deferred, because AcceptForChild may wait and must not delay the release
		if started {
			interrupt.AcceptForChild(!g.conn.shared)
		}
	}()
	s, err := g.conn.recipeSession(ctx)
	if err == nil {
		return job.Run(ctx, s)
	}
	if !errors.Is(err, zk.ErrUnimplemented) {
		return err
	}
	c, err := g.conn.Session(ctx)
	if err != nil {
		return err
	}
	return job.RunFallback(ctx, c)
}

// printContenders prints who holds a lock, and who waits for it.
func (g *jobCommands) printContenders(ctx context.Context, c *tree.Client, args []string) error {
	list, err := lock.Contenders(ctx, c, args[0])
	if err != nil {
		return err
	}
	if g.out.format == "json" {
		return g.out.printJSON(list)
	}
	if len(list) == 0 {
		g.out.Notef("the lock is free")
		return nil
	}
	return g.out.table("STATE\tSINCE\tSESSION\tWHO", func(w *tabwriter.Writer) {
		for _, one := range list {
			state := map[bool]string{true: "holds", false: "waits"}[one.Holds]
			if one.Session == zk.SessionID(0).String() {
				state = "stray" // not ephemeral, so it blocks later contenders until it is deleted
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", state, one.Since.Format(time.RFC3339), one.Session,
				cmp.Or(strings.Trim(strconv.Quote(one.Data), `"`), one.Name))
		}
	})
}
