// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/textfile"
	"github.com/zk/zk/internal/bridge/jobjson"
	"github.com/zk/zk/recipes"
	"github.com/spf13/cobra"
)

// fact is one optional "name = value" line of output. factsText leaves the line
// out unless fact.set is true.
type fact struct {
	name  string
	value any
	set   bool
}

func factsText(facts ...fact) string {
	var b strings.Builder
	for _, f := range facts {
		if f.set {
			fmt.Fprintf(&b, "%s = %s\n", f.name, oneLine(fmt.Sprint(f.value)))
		}
	}
	return b.String()
}

func (g *queueCommands) jobCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "job PATH ID",
		Short: "Print the status, last error and result of a job",
		Long: "Print the status, last error and result of the job that was enqueued with this id. A job that has\n" +
			"ended is known only for as long as its --keep says.",
		Args: arguments(2, 2),
	}
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, args []string) error {
		job, err := q.Job(ctx, args[0])
		if err != nil {
			return err
		}
		if g.out.format == "json" {
			return g.out.printJSON(jobjson.Of(job, jsonData))
		}
		kind := jobjson.Kind(job.Data)
		return g.out.print(factsText(
			fact{"status", job.Status, true},
			fact{"attempts", job.Attempts, true},
			fact{"kind", kind, kind != ""},
			fact{"tenant", job.Tenant, job.Tenant != ""},
			fact{"runner", job.Runner, job.Runner != ""},
			fact{"started", tickText(job.Started), !job.Started.IsZero()},
			fact{"orderKey", job.OrderKey, job.OrderKey != ""},
			fact{"priority", job.Priority, job.Priority != 0},
			fact{"enqueued", tickText(job.Enqueued), job.Enqueued.Before(job.Created)},
			fact{"due", tickText(job.Due), job.Status == recipes.JobDelayed},
			fact{"data", string(job.Data), job.Name != ""},
			fact{"error", job.Error, job.Error != ""},
			fact{"result", string(job.Result), len(job.Result) > 0},
		))
	})
}

func (g *queueCommands) cancelCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cancel PATH ID|--job NAME|--tenant TENANT",
		Short: "Cancel a job, or all jobs of a tenant, also while they run",
		Long: "Cancel a job, also while it runs. With --tenant, cancel all jobs of that tenant, and print how many.\n" +
			"If --timeout ends that early, run it again for the rest.",
	}
	tenant := cmd.Flags().String("tenant", "", "cancel all jobs of this `tenant`")
	name := cmd.Flags().String("job", "", "cancel the job with this `name`, which needs a tenant but no id")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if *tenant != "" || *name != "" {
			return arguments(1, 1)(cmd, args)
		}
		return arguments(2, 2)(cmd, args)
	}
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, args []string) error {
		if *tenant != "" {
			n, err := q.Tenant(*tenant).Cancel(ctx)
			if n == 0 {
				err = g.warnIfUnused(ctx, q, err)
			}
			return g.printCount("count", "canceling", n, err)
		}
		if *name != "" {
			return jobjson.Cancel(ctx, q, *name)
		}
		canceled, err := q.Cancel(ctx, args[0])
		if err == nil && !canceled {
			return exit.WithCode(fmt.Errorf("%s has no unfinished job with the id %q", q.Path, args[0]), zk.ErrNoNode)
		}
		return err
	})
}

// brokenJSON returns an error if a job's data looks like JSON but cannot be
// decoded. This catches data that a Windows shell has mangled, since those
// shells keep single quotes, drop double quotes and write UTF-16.
func brokenJSON(data []byte) error {
	text, _ := io.ReadAll(textfile.NewReader(bytes.NewReader(data))) // reading from memory cannot fail
	text = bytes.TrimLeft(text, " \t\r\n'")
	if len(text) == 0 || !strings.ContainsRune(`{["`, rune(text[0])) {
		return nil
	}
	_, err := recipes.JSON[json.RawMessage]{}.Decode(data)
	return err
}
