// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/spf13/cobra"
)

// jsonACL is an access control list as --output json prints it. Each entry has
// the form scheme:id:perms.
type jsonACL struct {
	Path string    `json:"path"`
	ACL  []string  `json:"acl"`
	Stat *jsonStat `json:"stat,omitempty"`
}

func (g *znodeCommands) getACLCommand() *cobra.Command {
	var withStat bool
	cmd := &cobra.Command{
		Use:   "getAcl [-s] PATH",
		Short: "Print the ACL of a znode",
		Long: "Print the access control list of a znode, one scheme:id:perms per line, as setAcl and create take\n" +
			"them. Password hashes are hidden, unless you may administer the znode.",
		Args: arguments(1, 1),
		RunE: g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			acl, st, err := c.GetACL(ctx, args[0])
			if err != nil {
				return err
			}
			if g.out.format == "json" {
				return g.out.printJSON(jsonACL{args[0], tree.FormatACL(acl), toJSON(st)})
			}
			text := strings.Join(tree.FormatACL(acl), "\n") + "\n"
			if withStat {
				text += statText(st)
			}
			return g.out.print(text)
		}),
		ValidArgsFunction: g.conn.complete,
	}
	cmd.Flags().BoolVarP(&withStat, "stat", "s", false, "also print the znode's Stat")
	return cmd
}

func (g *znodeCommands) setACLCommand() *cobra.Command {
	version := zk.AnyVersion
	var withStat, deep bool
	cmd := &cobra.Command{
		Use:   "setAcl [-s] [-v VERSION] [-R] PATH ACL",
		Short: "Change the ACL of a znode",
		Long: "Replace the access control list of a znode. ACL is a list such as world:anyone:r,auth::cdrwa, with\n" +
			"the letters c(reate), d(elete), r(ead), w(rite) and a(dmin).",
		Example: "  zkctl setAcl --auth digest:ann:secret /app world:anyone:r,auth::cdrwa    # all may read, " +
			"and ann may do everything",
		Args: arguments(2, 2),
		RunE: g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			acl, err := tree.ParseACL(args[1])
			if err != nil {
				return err
			}
			if deep {
				paths, err := c.ListSubtree(ctx, args[0])
				if err != nil {
					return err
				}
				// Change children before their parents, because a parent's new
				// ACL may hide its children.
				for i := len(paths) - 1; i > 0; i-- {
					if _, err := c.SetACL(ctx, paths[i], acl, version); err != nil && zk.CodeOf(err) != zk.ErrNoNode {
						return err
					}
				}
			}
			st, err := c.SetACL(ctx, args[0], acl, version)
			if err != nil || !withStat && g.out.format != "json" {
				return err
			}
			return g.out.printStat(args[0], st)
		}),
		ValidArgsFunction: g.conn.complete,
	}
	cmd.Flags().Int32VarP(&version, "version", "v", version,
		"change it only if its aclVersion is this `number`; -1 for any")
	cmd.Flags().BoolVarP(&withStat, "stat", "s", false, "print the new Stat")
	cmd.Flags().BoolVarP(&deep, "recursive", "R", false, "also change everything below it, one by one")
	return cmd
}

func (g *znodeCommands) whoAmICommand() *cobra.Command {
	return &cobra.Command{
		Use:   "whoami",
		Short: "Print your identities, as the server sees them",
		Args:  arguments(0, 0),
		RunE: g.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			ids, err := c.Identities(ctx)
			if err != nil {
				return err
			}
			list := []string{}
			for _, id := range ids {
				list = append(list, id.Scheme+":"+id.ID)
			}
			slices.Sort(list)
			return g.out.printNames(list, nil)
		}),
	}
}
