// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode/utf8"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/recipes"
	"github.com/spf13/cobra"
)

// queueCommands operate a recipes.Queue.
type queueCommands struct {
	conn  *connector
	out   *printer
	stdin *input
}

// rawQueue is a queue whose jobs are the stored bytes.
type rawQueue = recipes.Queue[[]byte]

var queueLayouts = map[string]recipes.Layout{
	"auto": 0, "kazoo": recipes.Kazoo, "curator": recipes.Curator, "curator-delay": recipes.CuratorDelay,
}

func (g *queueCommands) command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "queue list|stats|enqueue|redrive|delete PATH ...",
		Short: "List, enqueue and redrive the jobs of a queue",
		Long: "Operate a job queue or a dead-letter queue of package recipes, kazoo or Curator. " +
			"For a sharded queue,\n" +
			"PATH is one of its shards. It needs servers that embed zk.",
		Example: `  zkctl queue enqueue /app/mail '{"to": "ada@example.com"}' --dedup-key welcome/ada` + "\n" +
			"  zkctl queue list /app/mail-dead\n" +
			"  zkctl queue redrive /app/mail-dead --all",
		Args: arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error { return exit.Usagef("usage: zkctl %s", cmd.Use) },
	}
	cmd.AddCommand(g.listCommand(), g.statsCommand(), g.enqueueCommand(), g.redriveCommand(), g.deleteCommand())
	return cmd
}

// onQueue completes a command whose first argument is a queue. run gets the
// other arguments, and is bounded by --timeout.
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
		q, err := recipes.OpenQueue(ctx, s, args[0], layout)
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

// jsonJob is a job as --output json prints it.
type jsonJob struct {
	Name     string    `json:"name"`
	Data     string    `json:"data"`
	Encoding string    `json:"encoding,omitempty"` // base64 where the data is not text
	Created  time.Time `json:"created"`
	Due      time.Time `json:"due,omitzero"`
	Claimed  bool      `json:"claimed"`
	Attempts int       `json:"attempts"`
	Error    string    `json:"error,omitempty"`
	Source   string    `json:"source,omitempty"`
}

func (g *queueCommands) listCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list [--limit N] [--after NAME] PATH",
		Short: "List the jobs or dead letters of a queue, by name",
		Args:  arguments(1, 1),
	}
	limit := cmd.Flags().Int("limit", 1000, "list at most this `number` of jobs")
	after := cmd.Flags().String("after", "", "start after the job with this `name`")
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, _ []string) error {
		if *limit < 1 {
			return exit.Usagef("--limit %d: it must be positive", *limit)
		}
		var jobs []recipes.Job[[]byte]
		for job, err := range q.Jobs(ctx, *after) {
			if _, bad := errors.AsType[*recipes.DecodeError](err); err != nil && !bad {
				return err
			}
			if n := len(jobs); n >= *limit && job.Name != jobs[n-1].Name { // Curator's items may share a name
				g.out.Notef("there are more jobs: continue with --after %s", oneLine(jobs[n-1].Name))
				break
			}
			jobs = append(jobs, job)
		}
		return g.printJobs(jobs)
	})
}

func (g *queueCommands) printJobs(jobs []recipes.Job[[]byte]) error {
	if g.out.format == "json" {
		list := []jsonJob{}
		for _, job := range jobs {
			j := jsonJob{
				Name: job.Name, Data: string(job.Data), Created: job.Created.UTC(), Due: job.Due.UTC(),
				Claimed: job.Claimed, Attempts: job.Attempts, Error: job.Error, Source: job.Source,
			}
			if !utf8.Valid(job.Data) {
				j.Encoding, j.Data = "base64", base64.StdEncoding.EncodeToString(job.Data)
			}
			list = append(list, j)
		}
		return g.out.printJSON(list)
	}
	return g.out.table("NAME\tSTATE\tATTEMPTS\tSOURCE\tDATA\tERROR", func(w *tabwriter.Writer) {
		for _, job := range jobs {
			fmt.Fprintf(w, "%s\t%s\t%d\t%s\t%s\t%s\n", oneLine(job.Name), jobState(job), job.Attempts,
				oneLine(job.Source), oneLine(abbreviate(string(job.Data))), oneLine(job.Error))
		}
	})
}

func jobState(job recipes.Job[[]byte]) string {
	switch {
	case job.Claimed:
		return "claimed"
	case job.Source != "":
		return "dead"
	case job.Due.After(time.Now()):
		return "delayed"
	}
	return "waiting"
}

// abbreviate keeps a large job from widening the whole table.
func abbreviate(text string) string {
	const maxRunes = 80
	if utf8.RuneCountInString(text) > maxRunes {
		return fmt.Sprintf("%.*s...", maxRunes, text)
	}
	return text
}

// oneLine quotes text that would break a table or control a terminal.
func oneLine(text string) string {
	if !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return orDash(text)
}

func (g *queueCommands) statsCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "stats PATH", Short: "Print the depth and the age of a queue", Args: arguments(1, 1)}
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, _ []string) error {
		st, err := q.Stats(ctx)
		if err != nil {
			return err
		}
		if g.out.format == "json" {
			return g.out.printJSON(map[string]any{
				"jobs": st.Jobs, "claimed": st.Claimed, "deadLetters": st.DeadLetters, "ageSeconds": st.Age.Seconds(),
			})
		}
		return g.out.print(fmt.Sprintf("jobs = %d\nclaimed = %d\ndeadLetters = %d\nage = %v\n",
			st.Jobs, st.Claimed, st.DeadLetters, st.Age.Round(time.Millisecond)))
	})
}

func (g *queueCommands) enqueueCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "enqueue [--dedup-key KEY [--window DURATION]] [--delay DURATION] PATH DATA",
		Short: "Add a job to a queue",
		Long: "Add a job to a queue. DATA is given as for create, and stored as it is. Workers in Go expect JSON\n" +
			"unless they have another codec. It prints added, or duplicate if the key is already known.",
		Args: arguments(2, 2),
	}
	var opt recipes.EnqueueOptions
	cmd.Flags().StringVar(&opt.Key, "dedup-key", "", "drop the job if this `key` was used within its window")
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

func (g *queueCommands) redriveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "redrive [--to QUEUE] PATH --all|NAME...",
		Short: "Move dead letters back to the queues that they came from",
		Long: "Move dead letters back to the queues that they came from, and print how many have moved. Each starts\n" +
			"again with no attempts. If --timeout ends it early, run it again to move the rest.",
	}
	all := cmd.Flags().Bool("all", false, "move all dead letters that are not claimed")
	toPath := cmd.Flags().String("to", "", "move them to this `queue` instead")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if *all {
			return arguments(1, 1)(cmd, args)
		}
		return arguments(2, math.MaxInt)(cmd, args)
	}
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, names []string) (err error) {
		var to *rawQueue
		if *toPath != "" {
			if to, err = recipes.OpenQueue(ctx, q.Session, *toPath, 0); err != nil {
				return err
			}
		}
		moved, err := q.Redrive(ctx, to, names...)
		switch {
		case err != nil && moved > 0:
			return fmt.Errorf("after moving %d: %w", moved, err)
		case err != nil:
			return err
		case g.out.format == "json":
			return g.out.printJSON(map[string]int{"moved": moved})
		}
		return g.out.print(fmt.Sprintln(moved))
	})
}

func (g *queueCommands) deleteCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "delete PATH NAME", Short: "Delete a job that is not claimed", Args: arguments(2, 2)}
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, args []string) error { return q.Delete(ctx, args[0]) })
}
