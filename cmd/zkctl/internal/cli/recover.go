// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/zk/zk"
	"github.com/spf13/cobra"
)

// recoverCommand returns the command zkctl recover, which creates a new
// ensemble from a backup or from the data directory of a surviving member.
func (g *localCommands) recoverCommand() *cobra.Command {
	var id string
	cmd := &cobra.Command{
		Use:   "recover FROM DIR",
		Short: "Start a new ensemble from a survivor or a backup",
		Long: "Start a new ensemble when most voters of the old one are permanently lost. " +
			"FROM is the directory of a member\n" +
			"that has stopped, or a backup. Its data is kept. DIR becomes the directory of a new\n" +
			"member, which forms an ensemble of one. If members still run, use zkctl recover-quorum instead.\n" +
			"\n" +
			"If several members are left, zkctl inspect shows the last entry of each. Take the one with the highest\n" +
			"term, and of these the one with the highest index.",
		Example: "  zkctl recover /var/lib/zk /var/lib/zk-new",
		Args:    arguments(2, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			log := slog.New(slog.NewTextHandler(g.out.err, &slog.HandlerOptions{Level: slog.LevelError}))
			var found zk.Recovered
			var err error
			g.out.during("copying the data, and waiting until the old sessions have timed out", func() {
				found, err = zk.Recover(cmd.Context(), args[0], zk.Config{ID: id, Dir: args[1], Logger: log})
			})
			if err != nil {
				return err
			}
			if time.UnixMicro(int64(found.Zxid)).After(time.Now()) {
				g.out.Notef("the zxid is ahead of the clock, so lost fencing tokens may repeat: " +
					"before you start, see \"If the zxid is ahead of the clock\" in docs/recovery.md")
			}
			if g.out.format == "json" {
				return g.out.printJSON(found)
			}
			_, err = fmt.Fprintf(g.out.out, "recovered %d znodes, last written %s, zxid %v, term %d, index %d\n",
				found.Znodes, found.Time.UTC().Format(time.RFC3339), found.Zxid, found.Term, found.Index)
			return err
		},
	}
	cmd.Flags().StringVar(&id, "id", "", "`name` of the new member (default: the name of the old one)")
	return cmd
}
