// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"strings"

	"github.com/zk/zk"
	"github.com/spf13/cobra"
)

// contextOf returns the context of cmd, or context.Background if it has none.
// During shell completion, cobra may not have set a context.
func contextOf(cmd *cobra.Command) context.Context {
	if ctx := cmd.Context(); ctx != nil {
		return ctx
	}
	return context.Background()
}

// complete is the shell completion function for a command whose first argument
// is a znode path. It suggests the existing paths that match what has been
// typed.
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

// completeAfterFile is the shell completion function for a command whose first
// argument is a local file, and whose second argument is a znode path.
func (cn *connector) completeAfterFile(
	cmd *cobra.Command, args []string, typed string,
) ([]string, cobra.ShellCompDirective) {
	if len(args) == 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	return cn.complete(cmd, args[1:], typed)
}

// pathsLike returns the znode paths that complete the last segment of typed.
// For example, "/app/co" may yield "/app/config".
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
