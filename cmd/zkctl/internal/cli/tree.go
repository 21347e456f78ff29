// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/spf13/cobra"
)

func (g *znodeCommands) syncCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "sync [PATH]",
		Short: "Wait until the server has caught up",
		Long:  "Wait until the server shows every write that was finished before this command.",
		Args:  arguments(0, 1),
		RunE: g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			return c.Sync(ctx)
		}),
		ValidArgsFunction: g.conn.complete,
	}
}

func (g *znodeCommands) countCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "getAllChildrenNumber PATH",
		Short: "Count the znodes below a path",
		Args:  arguments(1, 1),
		RunE: g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			n, err := c.Descendants(ctx, args[0])
			if err != nil {
				return err
			}
			return g.out.print(fmt.Sprintln(n))
		}),
		ValidArgsFunction: g.conn.complete,
	}
}

func (g *znodeCommands) ephemeralsCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "getEphemerals [PATH]",
		Short: "List the ephemeral znodes of this session",
		Long: "List the ephemeral znodes of this session, or those whose paths begin with PATH. For those of all\n" +
			"sessions, see zkctl sessions.",
		Args: arguments(0, 1),
		RunE: g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			prefix := "/"
			if len(args) > 0 {
				prefix = args[0]
			}
			paths, err := c.Ephemerals(ctx, prefix)
			if err != nil {
				return err
			}
			return g.out.printNames(paths, nil)
		}),
		ValidArgsFunction: g.conn.complete,
	}
}

func (g *znodeCommands) removeWatchesCommand() *cobra.Command {
	var child, data, any, local bool
	cmd := &cobra.Command{
		Use:   "removewatches [-c|-d|-a] [-l] PATH",
		Short: "Remove this session's watches on a znode",
		Args:  arguments(1, 1),
		RunE: g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			kind := zk.WatchTypeAny
			switch {
			case child && data || any && (child || data):
				return exit.Usagef("use only one of -c, -d and -a")
			case child:
				kind = zk.WatchTypeChildren
			case data:
				kind = zk.WatchTypeData
			}
			if local {
				return c.ForgetWatches(args[0], kind)
			}
			return c.RemoveWatches(ctx, args[0], kind)
		}),
		ValidArgsFunction: g.conn.complete,
	}
	cmd.Flags().BoolVarP(&child, "children", "c", false, "only those on its children")
	cmd.Flags().BoolVarP(&data, "data", "d", false, "only those on its data")
	cmd.Flags().BoolVarP(&any, "all", "a", false, "all of them (default)")
	cmd.Flags().BoolVarP(&local, "local", "l", false,
		"remove them locally, without asking the server")
	return cmd
}
