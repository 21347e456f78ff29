// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"strings"

	"github.com/zk/zk"
	"github.com/spf13/cobra"
)

// contextOf returns a context for a command that is being completed. cobra may
// have given it none.
func contextOf(cmd *cobra.Command) context.Context {
	if ctx := cmd.Context(); ctx != nil {
		return ctx
	}
	return context.Background()
}

// complete offers the children of the directory that is being typed.
func (cn *connector) complete(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	ctx := contextOf(cmd)
	defer func() {
		if !cn.shared {
			cn.close()
		}
	}()
	return cn.pathsLike(ctx, typed), cobra.ShellCompDirectiveNoSpace | cobra.ShellCompDirectiveNoFileComp
}

// completeAfterFile offers files first, and then paths.
func (cn *connector) completeAfterFile(
	cmd *cobra.Command, args []string, typed string,
) ([]string, cobra.ShellCompDirective) {
	if len(args) == 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	return cn.complete(cmd, args[1:], typed)
}

// pathsLike lists the paths that begin as typed does, as far as the next
// segment.
func (cn *connector) pathsLike(ctx context.Context, typed string) []string {
	if !strings.HasPrefix(typed, "/") {
		return []string{"/"}
	}
	ctx, cancel, c, err := cn.dial(ctx)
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
