// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
	"github.com/spf13/cobra"
)

func (a *app) lockCommand() *cobra.Command {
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
			"Without COMMAND, show who holds the lock and who waits for it, and since when. This also shows who leads\n" +
			"an election.\n" +
			"\n" +
			"It is the same lock as recipes.Lock, Curator's InterProcessMutex and go-zookeeper's Lock.",
		Example: "  zkctl lock /locks/report ./report.sh\n" +
			"  zkctl lock --try /locks/report ./report.sh\n" +
			"  zkctl lock /locks/report",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) < 1 || len(args) == 2 && args[1] == "--" {
				return usagef("usage: zkctl %s", cmd.Use)
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				return a.connected(a.contenders)(cmd, args)
			}
			command := args[1:]
			if command[0] == "--" {
				command = command[1:]
			}
			program, err := exec.LookPath(command[0])
			if err != nil {
				return usageError{err}
			}
			if wait < 0 {
				return usagef("--wait %v: it must not be negative", wait)
			}
			_, cancel, c, err := a.dial(cmd.Context())
			if err != nil {
				return err
			}
			cancel()
			ctx := cmd.Context()
			if wait > 0 {
				ctx, cancel = context.WithTimeoutCause(ctx, wait, errHeld)
				defer cancel()
			}
			me, token, err := a.enter(cmd, c, args[0])
			if err != nil {
				return err
			}
			defer func() { // also after an interrupt; else it goes with the session
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				defer cancel()
				c.Delete(ctx, me, zk.AnyVersion)
			}()
			if err := a.queue(ctx, c, args[0], me, try); err != nil {
				return err
			}
			return a.runLocked(cmd.Context(), c, me, token, append([]string{program}, command[1:]...))
		},
		ValidArgsFunction: a.complete,
	}
	cmd.Flags().SetInterspersed(false) // what follows belongs to COMMAND
	cmd.Flags().BoolVar(&try, "try", false, "do not wait: exit with code 5 if somebody else holds the lock")
	cmd.Flags().DurationVar(&wait, "wait", 0, "how long to wait for the lock; 0 means forever")
	return cmd
}

// contenders prints who holds a lock, and who waits for it.
func (a *app) contenders(ctx context.Context, c *wire.Client, args []string) error {
	names, _, err := c.Children(ctx, args[0])
	if err != nil {
		return err
	}
	others := []recipes.Part{recipes.PartReader, recipes.PartWriter, recipes.PartCandidate}
	names = slices.DeleteFunc(names, func(n string) bool {
		return lockNumber(n) < 0 && !slices.Contains(others, recipes.PartOf(n))
	})
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(sequence(a), sequence(b)) })
	list, shared := []contender{}, true
	for some := range slices.Chunk(names, dumpBatch) {
		paths := make([]string, len(some))
		for i, name := range some {
			paths[i] = strings.TrimSuffix(args[0], "/") + "/" + name
		}
		results, err := a.datas(ctx, c, paths)
		if err != nil {
			return err
		}
		for i, r := range results {
			if r.Code == zk.ErrNoNode { // it has just gone
				continue
			}
			reads := recipes.PartOf(some[i]) == recipes.PartReader
			shared = shared && reads
			list = append(list, contender{(len(list) == 0 || shared) && r.Stat.EphemeralOwner != 0, r.Stat.Ctime.UTC(), r.Stat.EphemeralOwner.String(), strings.ToValidUTF8(string(r.Data), "\uFFFD"), some[i]})
		}
	}
	if a.output == "json" {
		return a.printJSON(list)
	}
	if len(list) == 0 {
		fmt.Fprintln(a.err, "zkctl: nobody holds it")
		return nil
	}
	return a.table("STATE\tSINCE\tSESSION\tWHO", func(w *tabwriter.Writer) {
		for _, one := range list {
			state := map[bool]string{true: "holds", false: "waits"}[one.Holds]
			if one.Session == zk.SessionID(0).String() {
				state = "stray" // everybody behind it waits until somebody deletes it
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", state, one.Since.Format(time.RFC3339), one.Session, cmp.Or(strings.Trim(strconv.Quote(one.Data), `"`), one.Name))
		}
	})
}
