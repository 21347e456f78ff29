// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/bridge/jobjson"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes"
	"github.com/spf13/cobra"
)

// scheduleCommands implements zkctl schedule, whose subcommands list and
// control the jobs of recipes.Cron.
type scheduleCommands struct {
	conn *connector
	out  *printer
}

func (g *scheduleCommands) command() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "schedule list|pause|resume|run PATH",
		Short:   "List, pause, resume and run scheduled jobs",
		Long:    "Operate the scheduled jobs of recipes.Cron. It needs servers that embed zk.",
		Example: "  zkctl schedule list /app",
		Args:    arguments(0, 0),
		RunE:    func(cmd *cobra.Command, _ []string) error { return exit.Usagef("usage: zkctl %s", cmd.Use) },
	}
	cmd.AddCommand(
		g.subcommand("list [PATH]", "List the scheduled jobs at or below a path", 0, g.list),
		g.control("pause", "Start no more runs, and drop the ticks until it is resumed",
			func(ctx context.Context, job *recipes.Cron) error { return job.SetPaused(ctx, true) }),
		g.control("resume", "Continue with the next tick",
			func(ctx context.Context, job *recipes.Cron) error { return job.SetPaused(ctx, false) }),
		g.control("run", "Ask for an extra run now, without waiting for it",
			func(ctx context.Context, job *recipes.Cron) error { return job.RunNow(ctx) }),
	)
	return cmd
}

// subcommand returns a subcommand of zkctl schedule whose only argument is a
// znode path. If minArgs is 0, the path is optional and defaults to "/". The
// command calls run with a context that is limited to --timeout.
func (g *scheduleCommands) subcommand(
	use, short string, minArgs int, run func(ctx context.Context, s *zk.Session, path string) error,
) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Args: arguments(minArgs, 1), ValidArgsFunction: g.conn.complete,
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), g.conn.timeout)
			defer cancel()
			s, err := g.conn.recipeSession(ctx)
			if err != nil {
				return err
			}
			if len(args) == 0 {
				return run(ctx, s, "/")
			}
			return run(ctx, s, args[0])
		},
	}
}

func (g *scheduleCommands) control(name, short string, do func(context.Context, *recipes.Cron) error) *cobra.Command {
	return g.subcommand(name+" PATH", short, 1, func(ctx context.Context, s *zk.Session, path string) error {
		return do(ctx, recipes.NewCron(s.WithParentACL(), path, nil))
	})
}

// jsonSchedule is a scheduled job as --output json prints it.
type jsonSchedule struct {
	Path string `json:"path"`
	jobjson.Schedule
}

// list prints the scheduled jobs at or below root. It has to walk the whole
// subtree to find them, because there is no central registry of schedules.
func (g *scheduleCommands) list(ctx context.Context, s *zk.Session, root string) error {
	list := []jsonSchedule{}
	for z, err := range s.Walk(ctx, root) {
		if err != nil {
			return err
		}
		if zkpath.Base(z.Path) != layout.CronStatus {
			continue
		}
		dir := zkpath.Parent(z.Path)
		st, err := recipes.NewCron(s, dir, nil).Status(ctx)
		if _, bad := errors.AsType[*recipes.DecodeError](err); bad || errors.Is(err, zk.ErrNoAuth) {
			g.out.Notef("%s", oneLine(err.Error()))
		} else if err == nil {
			list = append(list, jsonSchedule{dir, jobjson.ScheduleOf(st)})
		} else if !errors.Is(err, zk.ErrNoNode) {
			return err
		}
	}
	if g.out.format == "json" {
		return g.out.printJSON(list)
	}
	return g.out.table("PATH\tSCHEDULE\tZONE\tSTATE\tLAST\tNEXT\tERROR", func(w *tabwriter.Writer) {
		for _, j := range list {
			st := j.CronStatus
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", oneLine(j.Path), oneLine(st.Schedule), oneLine(st.Location),
				scheduleState(st), tickText(st.Last), tickText(st.Next), oneLine(st.Error))
		}
	})
}

// scheduleState returns the STATE column of schedule list. The first word
// describes the job's latest run. It is followed by "paused" if an operator has
// paused the job, and by "requested" if an operator has asked for an extra run.
func scheduleState(st recipes.CronStatus) string {
	words := []string{"succeeded"}
	switch {
	case st.Attempt == 0:
		words[0] = "new"
	case st.Running:
		words[0] = "running"
	case st.Finished.IsZero():
		words[0] = "interrupted"
	case st.Error != "":
		words[0] = "failed"
	}
	if st.Paused {
		words = append(words, "paused")
	}
	if st.Requested {
		words = append(words, "requested")
	}
	return strings.Join(words, ",")
}

func tickText(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.UTC().Format(time.RFC3339)
}
