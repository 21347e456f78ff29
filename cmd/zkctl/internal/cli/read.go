// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"
	"github.com/spf13/cobra"
)

func (a *app) lsCommand() *cobra.Command {
	var deep, withStat, watch bool
	var cmd *cobra.Command
	cmd = &cobra.Command{
		Use:   "ls [-R] [-s] [-w] PATH",
		Short: "List the children of a znode",
		Long:  "List the children of a znode, one a line.",
		Example: "  zkctl ls /\n" +
			"  zkctl ls -R /app",
		Args: arguments(1, 1),
		RunE: a.connected(func(ctx context.Context, c *wire.Client, args []string) error {
			if deep {
				paths, err := a.subtree(ctx, c, args[0])
				if err != nil {
					return err
				}
				return a.printNames(paths, nil)
			}
			var names []string
			var st zk.Stat
			var event <-chan zk.Event
			var err error
			if watch {
				names, st, event, err = c.ChildrenW(a.lasting(cmd), args[0])
			} else {
				names, st, err = c.Children(ctx, args[0])
			}
			if err == nil && withStat && a.legacy { // the answer has none
				st, _, err = c.Exists(ctx, args[0])
			}
			if err != nil {
				return err
			}
			shown := &st
			if !withStat {
				shown = nil
			}
			if err := a.printNames(names, shown); err != nil || !watch {
				return err
			}
			return a.hear(cmd, event, nil)
		}),
		ValidArgsFunction: a.complete,
	}
	cmd.Flags().BoolVarP(&deep, "recursive", "R", false, "list PATH and everything below it, with full paths")
	cmd.Flags().BoolVarP(&withStat, "stat", "s", false, "also print the znode's Stat")
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, watchHelp)
	return cmd
}

func (a *app) getCommand() *cobra.Command {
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
		RunE: a.connected(func(ctx context.Context, c *wire.Client, args []string) error {
			if encode && dump {
				return usagef("-b and -x: one of them")
			}
			var data []byte
			var st zk.Stat
			var event <-chan zk.Event
			var err error
			if watch {
				data, st, event, err = c.GetW(a.lasting(cmd), args[0])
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
			if err := a.printZnode(args[0], data, st, withStat); err != nil || !watch {
				return err
			}
			return a.hear(cmd, event, nil)
		}),
		ValidArgsFunction: a.complete,
	}
	cmd.Flags().BoolVarP(&withStat, "stat", "s", false, "also print the znode's Stat")
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, watchHelp)
	cmd.Flags().BoolVarP(&encode, "base64", "b", false, "print the data in base64")
	cmd.Flags().BoolVarP(&dump, "hexdump", "x", false, "print the data as a hex dump")
	return cmd
}

func (a *app) statCommand() *cobra.Command {
	var watch bool
	var cmd *cobra.Command
	cmd = &cobra.Command{
		Use:   "stat [-w] PATH",
		Short: "Print the versions, times and size of a znode",
		Args:  arguments(1, 1),
		RunE: a.connected(func(ctx context.Context, c *wire.Client, args []string) error {
			var st zk.Stat
			var ok bool
			var event <-chan zk.Event
			var err error
			if watch {
				st, ok, event, err = c.ExistsW(a.lasting(cmd), args[0])
			} else {
				st, ok, err = c.Exists(ctx, args[0])
			}
			if err == nil && ok {
				err = a.printStat(args[0], st)
			}
			switch {
			case err != nil:
				return err
			case watch: // also for a znode to come
				return a.hear(cmd, event, nil)
			case !ok:
				return &zk.Error{Op: "stat", Path: args[0], Code: zk.ErrNoNode}
			}
			return nil
		}),
		ValidArgsFunction: a.complete,
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, watchHelp)
	return cmd
}

func (a *app) watchCommand() *cobra.Command {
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
			k, ok := map[string]zk.WatchKind{"node": zk.WatchNode, "subtree": zk.WatchSubtree, "children": zk.WatchChildSet}[kind]
			if !ok {
				return usagef("--kind %s: it is node, subtree or children", kind)
			}
			if count < 0 {
				return usagef("--count %d: it must not be negative", count)
			}
			if a.legacy {
				return usagef("--legacy: servers before ZooKeeper 3.6 have no watches that last")
			}
			ctx, cancel, c, err := a.dial(cmd.Context())
			if err != nil {
				return err
			}
			defer cancel()
			if err := c.Ping(ctx); err != nil { // --timeout is about this much; the watch is for long
				return err
			}
			w, err := c.Watch(cmd.Context(), args[0], k)
			if err != nil {
				return err
			}
			defer w.Close()
			fmt.Fprintf(a.err, "zkctl: watching %s\n", args[0])
			seen := 0
			for ev, err := range w.All() {
				if err != nil {
					return err
				}
				if ev.Type == zk.EventSession {
					continue // the error follows
				}
				if err := a.printEvent(ev); err != nil {
					return err
				}
				if seen++; seen == count {
					return nil
				}
			}
			return nil
		},
		ValidArgsFunction: a.complete,
	}
	cmd.Flags().StringVar(&kind, "kind", "subtree", "what to watch: node, subtree or children")
	cmd.Flags().IntVar(&count, "count", 0, "stop after this many changes; 0 means never")
	return cmd
}

// readBatch is how many lists of children one request asks for.
const readBatch = 128

// subtree lists root and everything below it, parents before their children, directories in byte order. What goes
// meanwhile may or may not be in it.
func (a *app) subtree(ctx context.Context, c *wire.Client, root string) ([]string, error) {
	return a.subtreeAt(ctx, c, root, nil)
}

// subtreeAt is subtree at a pace.
func (a *app) subtreeAt(ctx context.Context, c *wire.Client, root string, pace *pace) ([]string, error) {
	if _, ok, err := c.Exists(ctx, root); err != nil {
		return nil, err
	} else if !ok {
		return nil, &zk.Error{Op: "list", Path: root, Code: zk.ErrNoNode}
	}
	paths := []string{root}
	for level := paths; len(level) > 0; {
		var mu sync.Mutex // guards below
		var below []string
		err := inParts(level, readBatch, func(batch []string) error {
			cost := len(batch) / namesPerZnode
			if a.legacy { // each takes a request
				cost = len(batch)
			}
			if err := pace.wait(ctx, cost); err != nil {
				return err
			}
			var results []zk.ReadResult
			err := a.brief(ctx, func(ctx context.Context) (err error) { results, err = a.children(ctx, c, batch); return err })
			mu.Lock()
			defer mu.Unlock()
			for i, r := range results {
				switch r.Code {
				case 0:
					for _, name := range r.Names {
						below = append(below, strings.TrimSuffix(batch[i], "/")+"/"+name)
					}
				case zk.ErrNoNode: // it has just gone
				default:
					return &zk.Error{Op: "list", Path: batch[i], Code: r.Code}
				}
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		paths, level = append(paths, below...), below
	}
	slices.SortFunc(paths, comparePaths)
	return paths, nil
}

// children lists the children of each path: in one request, where the server can.
func (a *app) children(ctx context.Context, c *wire.Client, paths []string) ([]zk.ReadResult, error) {
	if !a.legacy {
		reads := make([]zk.ReadRequest, len(paths))
		for i, p := range paths {
			reads[i] = zk.ReadRequest{Path: p, Children: true}
		}
		return c.MultiRead(ctx, reads...)
	}
	results := make([]zk.ReadResult, len(paths))
	for i, p := range paths {
		names, _, err := c.Children(ctx, p)
		switch {
		case err == nil:
			results[i].Names = names
		case errors.Is(err, zk.ErrNoNode):
			results[i].Code = zk.ErrNoNode
		default:
			return nil, err
		}
	}
	return results, nil
}

// complete offers the children of the directory that is being typed.
func (a *app) complete(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	ctx := cmd.Context()
	if ctx == nil {
		ctx = context.Background()
	}
	defer func() {
		if !a.shell {
			a.close()
		}
	}()
	return a.pathsLike(ctx, typed), cobra.ShellCompDirectiveNoSpace | cobra.ShellCompDirectiveNoFileComp
}

// pathsLike lists the paths that begin as typed does, as far as the next segment.
func (a *app) pathsLike(ctx context.Context, typed string) []string {
	if !strings.HasPrefix(typed, "/") {
		return []string{"/"}
	}
	ctx, cancel, c, err := a.dial(ctx)
	if err != nil {
		return nil
	}
	defer cancel()
	dir := typed[:strings.LastIndexByte(typed, '/')]
	names, _, err := c.Children(ctx, dir+map[bool]string{true: "/"}[dir == ""])
	if err != nil && !errors.Is(err, zk.ErrNoNode) {
		return nil
	}
	var list []string
	for _, name := range names {
		if p := dir + "/" + name; strings.HasPrefix(p, typed) {
			list = append(list, p)
		}
	}
	return list
}
