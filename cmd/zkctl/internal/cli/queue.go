// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode/utf8"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/bridge/jobjson"
	"github.com/zk/zk/recipes"
	"github.com/spf13/cobra"
)

// queueCommands implements zkctl queue, whose subcommands inspect and change a
// recipes.Queue.
type queueCommands struct {
	conn  *connector
	out   *printer
	stdin *input
}

// rawQueue is a queue that handles each job as raw bytes, without decoding it.
type rawQueue = recipes.Queue[[]byte]

var queueLayouts = map[string]recipes.Layout{
	"auto": 0, "kazoo": recipes.Kazoo, "curator": recipes.Curator, "curator-delay": recipes.CuratorDelay,
}

func (g *queueCommands) command() *cobra.Command {
	cmd := &cobra.Command{
		Use: "queue list|stats|enqueue|job|cancel|limit|pause|resume|hold|" +
			"run-now|redrive|delete|purge|dead-letters|tenants|delete-tenant PATH ...",
		Short: "Operate a job queue and its jobs",
		Long: "Operate a job queue or a dead-letter queue of package recipes, kazoo or Curator. " +
			"For a sharded queue,\n" +
			"PATH is one of its shards. It needs servers that embed zk.",
		Example: `  zkctl queue enqueue /app/mail '{"to": "ada@example.com"}' --dedup-key welcome/ada` + "\n" +
			`  zkctl queue enqueue /app/mail '{"to": "bob@example.com"}' --id invoice-7 --keep 24h` + "\n" +
			"  zkctl queue job /app/mail invoice-7\n" +
			"  zkctl queue list /app/mail-dead\n" +
			"  zkctl queue redrive /app/mail-dead --all",
		Args: arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error { return exit.Usagef("usage: zkctl %s", cmd.Use) },
	}
	cmd.AddCommand(
		g.listCommand(), g.statsCommand(), g.enqueueCommand(), g.jobCommand(), g.cancelCommand(), g.limitCommand(),
		g.pauseCommand("pause", "Start no more jobs; running ones continue", true),
		g.pauseCommand("resume", "End a pause, or a tenant's pause and hold", false), g.holdCommand(),
		g.runNowCommand(), g.redriveCommand(), g.deleteCommand(), g.purgeCommand(), g.deadLettersCommand(),
		g.tenantsCommand(), g.deleteTenantCommand(),
	)
	return cmd
}

// onQueue sets up cmd as a command whose first argument is the path of a queue,
// and returns cmd. The command opens that queue, and calls run with the
// remaining arguments and a context that is limited to --timeout.
func (g *queueCommands) onQueue(
	cmd *cobra.Command, run func(ctx context.Context, q *rawQueue, args []string) error,
) *cobra.Command {
	name := cmd.Flags().String("layout", "auto",
		"the queue's `layout`: kazoo, curator, curator-delay, or auto for what its znodes show")
	cmd.ValidArgsFunction = g.conn.complete
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		layout, ok := queueLayouts[*name]
		if !ok {
			return exit.Usagef("--layout %s: expected auto, kazoo, curator or curator-delay", *name)
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), g.conn.timeout)
		defer cancel()
		s, err := g.conn.recipeSession(ctx)
		if err != nil {
			return err
		}
		q, err := recipes.OpenQueue(ctx, s.WithParentACL(), args[0], layout)
		if err == nil {
			err = run(ctx, q, args[1:])
		}
		switch {
		case errors.Is(err, recipes.ErrMismatch):
			return exit.AsUsage(err)
		case errors.Is(err, recipes.ErrNotAcquired):
			return exit.WithCode(err, zk.ErrBadVersion)
		}
		return err
	}
	return cmd
}

func (g *queueCommands) listCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list [--long] [--status STATUS] [--tenant TENANT] [--limit N] [--after NAME] PATH",
		Short: "List the jobs or dead letters of a queue, oldest first",
		Args:  arguments(1, 1),
	}
	long := cmd.Flags().Bool("long", false, "also print each job's kind, the instance that runs it, and since when")
	limit := cmd.Flags().Int("limit", 1000, "list at most this `number` of jobs")
	tenant := cmd.Flags().String("tenant", "", "list only the jobs of this `tenant`")
	after := cmd.Flags().String("after", "", "start after the job with this `name`")
	status := cmd.Flags().String("status", "",
		"list only the jobs with this `status`: waiting, retrying, scheduled, delayed (for those two), "+
			"running (or claimed), or failed (or dead)")
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, _ []string) error {
		if *limit < 1 {
			return exit.Usagef("--limit %d: it must be positive", *limit)
		}
		var jobs []recipes.Job[[]byte]
		for job, err := range jobjson.List(ctx, q, *tenant, parseJobState(*status), *after) {
			if _, bad := errors.AsType[*recipes.DecodeError](err); err != nil && !bad {
				return err
			}
			// In Curator's layout, several jobs may share a name. Do not stop
			// between them, because --after would skip the rest.
			if n := len(jobs); n >= *limit && job.Name != jobs[n-1].Name {
				g.out.Notef("there are more jobs: continue with --after %s", oneLine(jobs[n-1].Name))
				break
			}
			jobs = append(jobs, job)
		}
		return g.printJobs(jobs, *long)
	})
}

func (g *queueCommands) printJobs(jobs []recipes.Job[[]byte], long bool) error {
	if g.out.format == "json" {
		list := []jobjson.Job{}
		for _, job := range jobs {
			list = append(list, jobjson.Of(job, jsonData))
		}
		return g.out.printJSON(list)
	}
	heading := "NAME\tSTATE\tATTEMPTS\tSOURCE\tDATA\tERROR\tID\tORDER KEY"
	if long {
		heading += "\tKIND\tINSTANCE\tSINCE"
	}
	tenants := slices.ContainsFunc(jobs, func(job recipes.Job[[]byte]) bool { return job.Tenant != "" })
	if tenants {
		heading += "\tTENANT"
	}
	return g.out.table(heading, func(w *tabwriter.Writer) {
		for _, job := range jobs {
			fmt.Fprintf(w, "%s\t%s\t%d\t%s\t%s\t%s", oneLine(job.Name), jobState(job), job.Attempts,
				oneLine(job.Source), oneLine(abbreviate(string(job.Data))), oneLine(job.Error))
			if long || tenants || job.ID != "" || job.OrderKey != "" {
				fmt.Fprintf(w, "\t%s", oneLine(job.ID))
			}
			if long || tenants || job.OrderKey != "" {
				fmt.Fprintf(w, "\t%s", oneLine(job.OrderKey))
			}
			if long {
				instance, _, _ := strings.Cut(job.Runner, " ")
				fmt.Fprintf(w, "\t%s\t%s\t%s",
					oneLine(abbreviate(jobjson.Kind(job.Data))), oneLine(abbreviate(instance)), tickText(job.Started))
			}
			if tenants {
				fmt.Fprintf(w, "\t%s", oneLine(job.Tenant))
			}
			fmt.Fprintln(w)
		}
	})
}

// jobState returns a job's status as queue list prints it. It prints "claimed"
// for a running job and "dead" for a dead letter, because scripts rely on those
// words.
func jobState(job recipes.Job[[]byte]) string {
	switch job.Status {
	case recipes.JobRunning:
		return "claimed"
	case recipes.JobFailed:
		return "dead"
	}
	return string(job.Status)
}

// parseJobState parses the value of --status. Besides the values of
// recipes.JobStatus, it accepts the words "claimed" and "dead", which jobState
// prints.
func parseJobState(state string) recipes.JobStatus {
	switch state {
	case "claimed":
		return recipes.JobRunning
	case "dead":
		return recipes.JobFailed
	}
	return recipes.JobStatus(state)
}

// abbreviate shortens long text, so that one large job does not widen the whole
// table.
func abbreviate(text string) string {
	const maxRunes = 80
	if utf8.RuneCountInString(text) > maxRunes {
		return fmt.Sprintf("%.*s...", maxRunes, text)
	}
	return text
}

// oneLine makes text safe to print in a table cell. It quotes text that has
// invalid UTF-8 or unprintable characters, which could break the table or
// control the terminal. It returns "-" for empty text.
func oneLine(text string) string {
	if !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return orDash(text)
}

func (g *queueCommands) statsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "stats [--tenant TENANT] PATH", Short: "Print the depth and the age of a queue", Args: arguments(1, 1),
	}
	tenant := cmd.Flags().String("tenant", "", "print the counts and the settings of this `tenant` instead")
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, _ []string) error {
		if *tenant != "" {
			return g.printTenantStats(ctx, q, q.Tenant(*tenant))
		}
		st, err := q.Stats(ctx)
		if err != nil {
			return err
		}
		stopped, err := jobjson.HasStoppedTenants(ctx, q)
		if err != nil {
			return err
		}
		if g.out.format == "json" {
			stats := map[string]any{
				"jobs": st.Jobs, "claimed": st.Claimed, "deadLetters": st.DeadLetters, "ageSeconds": st.Age.Seconds(),
				"strayClaims": st.StrayClaims, "limit": st.Limit, "paused": st.Paused,
			}
			if st.Outcomes > 0 {
				stats["outcomes"] = st.Outcomes
			}
			if st.Retrying > 0 {
				stats["retrying"] = st.Retrying
			}
			if st.Failing > 0 {
				stats["failing"] = st.Failing
			}
			if st.TenantLimit > 0 {
				stats["tenantLimit"] = st.TenantLimit
			}
			if stopped {
				stats["tenantsStopped"] = true
			}
			return g.out.printJSON(stats)
		}
		return g.out.print(factsText(
			fact{"jobs", st.Jobs, true},
			fact{"claimed", st.Claimed, true},
			fact{"deadLetters", st.DeadLetters, true},
			fact{"age", st.Age.Round(time.Millisecond), true},
			fact{"outcomes", st.Outcomes, st.Outcomes > 0},
			fact{"retrying", st.Retrying, st.Retrying > 0},
			fact{"failing", st.Failing, st.Failing > 0},
			fact{"strayClaims", st.StrayClaims, st.StrayClaims > 0},
			fact{"limit", st.Limit, st.Limit > 0},
			fact{"tenantLimit", st.TenantLimit, st.TenantLimit > 0},
			fact{"paused", st.Paused, st.Paused},
			fact{"tenantsStopped", stopped, stopped},
		))
	})
}

func (g *queueCommands) enqueueCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "enqueue [FLAGS] PATH DATA",
		Short: "Add a job to a queue",
		Long: "Add a job to a queue. DATA is given as for create, and stored as it is. Workers in Go expect JSON\n" +
			"unless they have another codec. It prints added, or duplicate if the key or the id is in use.\n" +
			"Each tenant, and each kind of job in a pool, has its own keys. An id names one job in the whole queue.",
		Args: arguments(2, 2),
	}
	var opt recipes.EnqueueOptions
	cmd.Flags().StringVar(&opt.ID, "id", "",
		"name the job; while another job has this `id`, drop the new one, or fail if its tenant or kind differs")
	cmd.Flags().BoolVar(&opt.Replace, "replace", false, "replace the job with the same id, or fail if it is running")
	cmd.Flags().StringVar(&opt.Tenant, "tenant", "", "the `tenant` on whose behalf the job runs; tenants take turns")
	cmd.Flags().DurationVar(&opt.Keep, "keep", 0, "how long the outcome of a job with an id is kept")
	cmd.Flags().StringVar(&opt.OrderKey, "order-key", "", "jobs that share this `key` run one at a time, in order")
	cmd.Flags().IntVar(&opt.Priority, "priority", 0, "a `number` from -100 to 899; lower ones go first")
	cmd.Flags().StringVar(&opt.Key, "dedup-key", "",
		"drop the job if one of the same tenant and kind has used this `key` within its window")
	cmd.Flags().DurationVar(&opt.Window, "window", 0, "how long the key is remembered (default 1h)")
	cmd.Flags().DurationVar(&opt.Delay, "delay", 0, "how long the job waits before it can be received")
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, args []string) error {
		if cmd.Flags().Changed("window") && opt.Window == 0 {
			return exit.Usagef("--window 0s: it must be positive")
		}
		data, err := g.stdin.parseData(args[0])
		if err != nil {
			return err
		}
		if err := brokenJSON(data); err != nil {
			g.out.Notef("warning: the job looks like JSON, but workers cannot decode it as that: %v", err)
		}
		added, err := q.Enqueue(ctx, data, opt)
		switch {
		case err != nil:
			return err
		case g.out.format == "json":
			return g.out.printJSON(map[string]bool{"added": added})
		case added:
			return g.out.print("added\n")
		}
		return g.out.print("duplicate\n")
	})
}

func (g *queueCommands) limitCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "limit [--tenant TENANT|--each-tenant] PATH N",
		Short: "Limit the jobs that run at a time, on all workers together; 0 removes the limit",
		Args:  arguments(2, 2),
	}
	tenant := cmd.Flags().String("tenant", "", "limit only this `tenant`, whatever --each-tenant has set")
	each := cmd.Flags().Bool("each-tenant", false, "limit each tenant that has no limit of its own")
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, args []string) error {
		n, err := strconv.Atoi(args[0])
		if err != nil {
			return exit.Usagef("limit %q: expected a whole number", args[0])
		}
		set := q.SetLimit
		switch {
		case *tenant != "":
			set = q.Tenant(*tenant).SetLimit
		case *each:
			set = q.SetTenantLimit
		}
		return g.warnIfUnused(ctx, q, set(ctx, n))
	})
}

func (g *queueCommands) pauseCommand(name, short string, paused bool) *cobra.Command {
	cmd := &cobra.Command{Use: name + " [--tenant TENANT] PATH", Short: short, Args: arguments(1, 1)}
	tenant := cmd.Flags().String("tenant", "", name+" only this `tenant`")
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, _ []string) error {
		set := q.SetPaused
		if *tenant != "" {
			set = q.Tenant(*tenant).SetPaused
		}
		return g.warnIfUnused(ctx, q, set(ctx, paused))
	})
}

// warnIfUnused prints a warning if a change has succeeded on a queue that
// appears to be unused, because the user may have mistyped the path. err is the
// result of the change, and is returned as it is.
func (g *queueCommands) warnIfUnused(ctx context.Context, q *rawQueue, err error) error {
	if err == nil && jobjson.Unused(ctx, q) {
		g.out.Notef("warning: %s: %s", q.Path, jobjson.UnusedWarning)
	}
	return err
}
