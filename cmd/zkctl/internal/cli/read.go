// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/base64"
	"encoding/hex"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/spf13/cobra"
)

// znodeCommands implements the commands that read and change znodes, their ACLs
// and their quotas.
type znodeCommands struct {
	conn   *connector
	out    *printer
	stdin  *input
	events *eventPrinter
}

func (g *znodeCommands) lsCommand() *cobra.Command {
	var deep, withStat, watch bool
	var cmd *cobra.Command
	cmd = &cobra.Command{
		Use:   "ls [-R] [-s] [-w] PATH",
		Short: "List the children of a znode",
		Long:  "List the children of a znode, one per line.",
		Example: "  zkctl ls /\n" +
			"  zkctl ls -R /app",
		Args: arguments(1, 1),
		RunE: g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			if deep {
				paths, err := c.ListSubtree(ctx, args[0])
				if err != nil {
					return err
				}
				return g.out.printNames(paths, nil)
			}
			var names []string
			var st zk.Stat
			var event <-chan zk.Event
			var err error
			if watch {
				names, st, event, err = c.ChildrenW(g.events.watchContext(cmd), args[0])
			} else {
				names, st, err = c.Children(ctx, args[0])
			}
			if err == nil && withStat && g.conn.legacy { // an old server's response has no Stat
				st, _, err = c.Exists(ctx, args[0])
			}
			if err != nil {
				return err
			}
			shown := &st
			if !withStat {
				shown = nil
			}
			if err := g.out.printNames(names, shown); err != nil || !watch {
				return err
			}
			return g.events.awaitEvent(cmd, event, nil)
		}),
		ValidArgsFunction: g.conn.complete,
	}
	cmd.Flags().BoolVarP(&deep, "recursive", "R", false, "list PATH and everything below it, with full paths")
	cmd.Flags().BoolVarP(&withStat, "stat", "s", false, "also print the znode's Stat")
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, watchHelp)
	return cmd
}

func (g *znodeCommands) getCommand() *cobra.Command {
	var withStat, watch, encode, dump bool
	var cmd *cobra.Command
	cmd = &cobra.Command{
		Use:   "get [-s] [-w] [-b|-x] PATH",
		Short: "Print the data of a znode",
		Long: "Print the data of a znode. If it does not end in a line feed, one is added; -o raw prints the\n" +
			"bytes as they are.",
		Example: "  zkctl get /app/config\n" +
			"  zkctl get -s /app/config\n" +
			"  zkctl get -o raw /app/logo > logo.png",
		Args: arguments(1, 1),
		RunE: g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			var data []byte
			var st zk.Stat
			var event <-chan zk.Event
			var err error
			if watch {
				data, st, event, err = c.GetW(g.events.watchContext(cmd), args[0])
			} else {
				data, st, err = c.Get(ctx, args[0])
			}
			switch {
			case err != nil:
				return err
			case encode:
				data = []byte(base64.StdEncoding.EncodeToString(data))
			case dump:
				data = []byte(hex.Dump(data))
			}
			if err := g.out.printZnode(args[0], data, st, withStat); err != nil || !watch {
				return err
			}
			return g.events.awaitEvent(cmd, event, nil)
		}),
		ValidArgsFunction: g.conn.complete,
	}
	cmd.Flags().BoolVarP(&withStat, "stat", "s", false, "also print the znode's Stat")
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, watchHelp)
	cmd.Flags().BoolVarP(&encode, "base64", "b", false, "print the data in base64")
	cmd.Flags().BoolVarP(&dump, "hexdump", "x", false, "print the data as a hex dump")
	return cmd
}

func (g *znodeCommands) statCommand() *cobra.Command {
	var watch bool
	var cmd *cobra.Command
	cmd = &cobra.Command{
		Use:   "stat [-w] PATH",
		Short: "Print the versions, times and size of a znode",
		Args:  arguments(1, 1),
		RunE: g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			var st zk.Stat
			var ok bool
			var event <-chan zk.Event
			var err error
			if watch {
				st, ok, event, err = c.ExistsW(g.events.watchContext(cmd), args[0])
			} else {
				st, ok, err = c.Exists(ctx, args[0])
			}
			if err == nil && ok {
				err = g.out.printStat(args[0], st)
			}
			switch {
			case err != nil:
				return err
			case watch: // if the znode does not exist, this waits for its creation
				return g.events.awaitEvent(cmd, event, nil)
			case !ok:
				return &zk.Error{Op: "stat", Path: args[0], Code: zk.ErrNoNode}
			}
			return nil
		}),
		ValidArgsFunction: g.conn.complete,
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, watchHelp)
	return cmd
}
