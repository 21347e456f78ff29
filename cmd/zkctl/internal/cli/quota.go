// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/zk/zk/cmd/zkctl/internal/bytesize"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/quota"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/spf13/cobra"
)

// checkQuotaPath returns an error if path cannot have a quota. It also fails if
// --server has a chroot, because the znodes that store quotas are outside the
// chroot.
func (g *znodeCommands) checkQuotaPath(path string) error {
	if strings.Contains(g.conn.servers, "/") {
		return exit.Usagef("quotas are outside of the chroot: give --server without one")
	}
	if err := tree.ValidPath(path); err != nil || path == "/" || path == "/zookeeper" ||
		strings.HasPrefix(path, "/zookeeper/") {
		return exit.Usagef("%s cannot have a quota", path)
	}
	return nil
}

func (g *znodeCommands) setQuotaCommand() *cobra.Command {
	var values [len(quota.Limits)]int64
	cmd := &cobra.Command{
		Use:   "setquota -n|-b|-N|-B VALUE PATH",
		Short: "Limit the znodes or the data below a path",
		Long: "Limit how many znodes there may be below PATH, or how many bytes of data. Going over a soft limit is\n" +
			"logged. Writes that go over a hard limit are refused, if the servers enforce quotas. Other limits of\n" +
			"the same quota stay. A quota cannot be inside another one.",
		Example: "  zkctl setquota -n 1000 /app\n" +
			"  zkctl setquota -N 2000 /app",
		Args:              arguments(1, 1),
		ValidArgsFunction: g.conn.complete,
	}
	for i, l := range quota.Limits {
		values[i] = -1
		if strings.HasPrefix(l.Name, "byte") {
			cmd.Flags().VarP((*bytesize.Size)(&values[i]), l.Name, l.Flag, l.Help+", such as 10MiB")
		} else {
			cmd.Flags().Int64VarP(&values[i], l.Name, l.Flag, -1, l.Help)
		}
	}
	cmd.RunE = g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
		if err := g.checkQuotaPath(args[0]); err != nil {
			return err
		}
		given := map[string]int64{}
		for i, l := range quota.Limits {
			if cmd.Flags().Changed(l.Name) {
				given[l.Name] = values[i]
				if values[i] < 0 {
					return exit.Usagef("-%s %d: it must not be negative; delquota removes a limit", l.Flag,
						values[i])
				}
			}
		}
		if len(given) == 0 {
			return exit.Usagef("usage: zkctl %s", cmd.Use)
		}
		return quota.Set(ctx, c, args[0], given)
	})
	return cmd
}

func (g *znodeCommands) listQuotaCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "listquota PATH",
		Short: "Print a quota, and how much of it is used",
		Args:  arguments(1, 1),
		RunE: g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			if err := g.checkQuotaPath(args[0]); err != nil {
				return err
			}
			limits, used, err := quota.Read(ctx, c, args[0])
			if err != nil {
				return err
			}
			if g.out.format == "json" {
				return g.out.printJSON(struct {
					Path   string           `json:"path"`
					Limits map[string]int64 `json:"limits"`
					Used   map[string]int64 `json:"used"`
				}{args[0], limits, used})
			}
			return g.out.print(fmt.Sprintf(
				"count = %d\nbytes = %d\ncountLimit = %d\nbytesLimit = %d\ncountHardLimit = %d\nbytesHardLimit = %d\n",
				used["count"], used["bytes"], limits["count"], limits["bytes"], limits["countHardLimit"],
				limits["byteHardLimit"]))
		}),
		ValidArgsFunction: g.conn.complete,
	}
}

func (g *znodeCommands) delQuotaCommand() *cobra.Command {
	var which [len(quota.Limits)]bool
	cmd := &cobra.Command{
		Use:               "delquota [-n|-b|-N|-B] PATH",
		Short:             "Remove a quota, or one of its limits",
		Args:              arguments(1, 1),
		ValidArgsFunction: g.conn.complete,
	}
	for i, l := range quota.Limits {
		cmd.Flags().BoolVarP(&which[i], l.Name, l.Flag, false, "remove only the "+l.Help)
	}
	cmd.RunE = g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
		if err := g.checkQuotaPath(args[0]); err != nil {
			return err
		}
		var names []string
		for i, l := range quota.Limits {
			if which[i] {
				names = append(names, l.Name)
			}
		}
		return quota.Remove(ctx, c, args[0], names)
	})
	return cmd
}
