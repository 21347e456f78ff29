// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/base64"
	"encoding/hex"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/spf13/cobra"
)

// znodeCommands read and change znodes, their ACLs and their quotas.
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
			if err == nil && withStat && g.conn.legacy { // the answer has none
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
			case watch: // also for a znode to come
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

func (g *znodeCommands) watchCommand() *cobra.Command {
	var kind string
	var count int
	cmd := &cobra.Command{
		Use:   "watch [--kind node|subtree|children] [--count N] PATH",
		Short: "Print changes as they happen",
		Long: "Print a line for each change of a znode and of everything below it, until interrupted: what\n" +
			"happened, the path, and the zxid. A line \"overflow\" means that some changes may be missing,\n" +
			"because the connection was lost or the output was read too slowly.",
		Example: "  zkctl watch /app\n" +
			"  zkctl watch --kind children --count 1 /app/jobs",
		Args: arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			k, ok := map[string]zk.WatchKind{
				"node": zk.WatchNode, "subtree": zk.WatchSubtree, "children": zk.WatchChildSet,
			}[kind]
			if !ok {
				return exit.Usagef("--kind %s: it is node, subtree or children", kind)
			}
			if count < 0 {
				return exit.Usagef("--count %d: it must not be negative", count)
			}
			if g.conn.legacy {
				return exit.Usagef("--legacy: servers before ZooKeeper 3.6 have no watches that last")
			}
			ctx, cancel, c, err := g.conn.dial(cmd.Context())
			if err != nil {
				return err
			}
			defer cancel()
			// --timeout is about this much; the watch is for long.
			if err := c.Ping(ctx); err != nil {
				return err
			}
			w, err := c.Watch(cmd.Context(), args[0], k)
			if err != nil {
				return err
			}
			defer w.Close()
			g.out.Notef("watching %s", args[0])
			seen := 0
			for ev, err := range w.All() {
				if err != nil {
					return err
				}
				if ev.Type == zk.EventSession {
					continue // the error follows
				}
				if err := g.out.printEvent(ev); err != nil {
					return err
				}
				if seen++; seen == count {
					return nil
				}
			}
			return nil
		},
		ValidArgsFunction: g.conn.complete,
	}
	cmd.Flags().StringVar(&kind, "kind", "subtree", "what to watch: node, subtree or children")
	cmd.Flags().IntVar(&count, "count", 0, "stop after this many changes; 0 means never")
	return cmd
}
