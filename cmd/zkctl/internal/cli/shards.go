// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/zk/zk/internal/bridge/shardjson"
	"github.com/spf13/cobra"
)

// shardsCommand returns zkctl shards, which lists the shards of a
// recipes.Partitioner.
func shardsCommand(conn *connector, out *printer) *cobra.Command {
	var filter shardjson.Filter
	cmd := &cobra.Command{
		Use:     "shards [--unserved] [--match TEXT] PATH",
		Short:   "List the shards of a Partitioner, and their owners",
		Long:    "List the shards of a recipes.Partitioner, and their owners. It needs servers that embed zk.",
		Example: "  zkctl shards --unserved /app/shards",
		Args:    arguments(1, 1), ValidArgsFunction: conn.complete,
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), conn.timeout)
			defer cancel()
			s, err := conn.recipeSession(ctx)
			if err != nil {
				return err
			}
			list, err := shardjson.List(ctx, s, args[0], filter)
			if err != nil {
				return err
			}
			return printShards(out, list)
		},
	}
	cmd.Flags().BoolVar(&filter.Unserved, "unserved", false, "list only the shards that should be served, but are not")
	cmd.Flags().StringVar(&filter.Match, "match", "",
		"list only the shards whose name, owner, address or planned instances contain this `text`")
	return cmd
}

func printShards(out *printer, list shardjson.Listing) error {
	if out.format == "json" {
		return out.printJSON(list)
	}
	defer out.Notef("shards: %d, unserved: %d, left out: %d, owners: %d",
		list.Total, list.Unserved, list.LeftOut, list.Owners)
	return out.table("SHARD\tSTATE\tOWNER\tADDRESS\tPLANNED\tFAILED ON", func(w *tabwriter.Writer) {
		for _, s := range list.Shards {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", oneLine(s.Name), s.State, oneLine(s.Owner), oneLine(s.Addr),
				oneLine(strings.Join(s.Planned, ",")), oneLine(strings.Join(s.Failed, ",")))
		}
	})
}
