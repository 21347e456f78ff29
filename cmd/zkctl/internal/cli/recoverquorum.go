// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/rest"
	"github.com/spf13/cobra"
)

// recoverTimeout limits each HTTP request of zkctl recover-quorum. It is longer
// than Member.RecoverQuorum takes, even on disks that need seconds for a write.
const recoverTimeout = 5 * time.Minute

// recoveryRequest is the request body of the REST route recover-quorum, and
// recovery is its response body.
type recoveryRequest struct {
	Lost         []string `json:"lost,omitempty"`
	MaxTimeoutMs int64    `json:"maxTimeoutMs,omitempty"`
	DryRun       bool     `json:"dryRun,omitempty"`
}

type recovery struct {
	Source    string    `json:"source"`
	Survivors []string  `json:"survivors"`
	Voters    []string  `json:"voters"`
	Lost      []string  `json:"lost"`
	Zxid      string    `json:"zxid"`
	Time      time.Time `json:"time"`
	WaitMs    int64     `json:"waitMs"`
}

func (r *recovery) text() string {
	list := func(ids []string) string { return orDash(strings.Join(ids, ",")) }
	return fmt.Sprintf("lost:       %s\nsurvivors:  %s\nvoters:     %s\nnewest log: %s\n"+
		"writes:     those after zxid %s (%s) may be lost, although they were acknowledged\n"+
		"sessions:   all end, and new ones wait at least %v for the old leases\n",
		list(r.Lost), list(r.Survivors), list(r.Voters), r.Source,
		r.Zxid, r.Time.Format(time.RFC3339), time.Duration(r.WaitMs)*time.Millisecond)
}

// recoverQuorumCommand returns the command zkctl recover-quorum. The command
// uses a member's REST API instead of the client port, because a member without
// a quorum cannot open a session.
func (g *ensembleCommands) recoverQuorumCommand(stdin *input) *cobra.Command {
	var q recoveryRequest
	var maxTimeout time.Duration
	cmd := &cobra.Command{
		Use:   "recover-quorum [--dry-run] [--lost IDS] [--max-timeout DURATION] URL",
		Short: "Form a new quorum from the members that still run",
		Long: "Form a new quorum from the members that still run, when most voters are permanently lost. No member\n" +
			"restarts. URL is the console of a survivor, where you need the access level operate. If it asks for a\n" +
			"password, give --auth basic:USER:PASSWORD.\n" +
			"\n" +
			"It shows which members do not answer and which writes may be lost, and asks you to confirm that. Make\n" +
			"sure first that those members have stopped. In a script, confirm by naming them with --lost.\n" +
			"\n" +
			"To undo a mistaken recovery, stop the recovered members, move their directories away,\n" +
			"and run it on one that was left behind.",
		Example: "  zkctl recover-quorum --dry-run http://127.0.0.1:8080\n" +
			"  zkctl recover-quorum --lost a,b http://127.0.0.1:8080",
		Args: arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("max-timeout") && (maxTimeout < time.Millisecond || maxTimeout > 24*time.Hour) {
				return exit.Usagef("--max-timeout %v: it must be between 1ms and 24h", maxTimeout)
			}
			q.MaxTimeoutMs = maxTimeout.Milliseconds()
			if err := readIdentities(g.conn.out, "--auth", &g.conn.auth); err != nil {
				return err
			}
			c, err := rest.New(args[0], g.conn.auth, g.conn.tls)
			if err != nil {
				return err
			}
			return g.recoverQuorum(cmd.Context(), c, q, stdin)
		},
	}
	flags := cmd.Flags()
	flags.BoolVar(&q.DryRun, "dry-run", false, "only print what would be done")
	flags.StringSliceVar(&q.Lost, "lost", nil, "`ids` of all members that do not answer, with commas between them")
	flags.DurationVar(&maxTimeout, "max-timeout", 0,
		"the longest session timeout in use, which new sessions wait for (default: the longest that members allow)")
	return cmd
}

func (g *ensembleCommands) recoverQuorum(ctx context.Context, c *rest.Client, q recoveryRequest, stdin *input) error {
	post := func(q recoveryRequest) (r recovery, err error) {
		ctx, cancel := context.WithTimeout(ctx, recoverTimeout)
		defer cancel()
		g.out.during("waiting for the survivors", func() { err = c.Post(ctx, "recover-quorum", q, &r) })
		return r, err
	}
	if !q.DryRun && q.Lost == nil {
		plan, err := post(recoveryRequest{MaxTimeoutMs: q.MaxTimeoutMs, DryRun: true})
		if err != nil {
			return err
		}
		fmt.Fprint(stdin.prompts, plan.text())
		q.Lost = plan.Lost
		if isTerminal(stdin.in) {
			err = stdin.confirm("Have the lost members stopped, and may those writes be lost?")
		} else if len(q.Lost) > 0 { // an interrupted recovery may leave no lost members to confirm
			err = exit.Usagef("no terminal to confirm on: use --lost %s", strings.Join(q.Lost, ","))
		}
		if err != nil {
			return err
		}
	}
	done, err := post(q)
	if err != nil {
		return err
	}
	if g.out.format == "json" {
		return g.out.printJSON(done)
	}
	if !q.DryRun {
		defer g.out.Notef("the quorum is recovered")
	}
	return g.out.print(done.text())
}
