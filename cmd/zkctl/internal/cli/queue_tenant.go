// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"text/tabwriter"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/bridge/jobjson"
	"github.com/zk/zk/recipes"
	"github.com/spf13/cobra"
)

// This file has the parts of the queue commands that act on one tenant. The
// commands treat an empty tenant as "the whole queue". That is safe only
// because checkInput rejects --tenant with an empty value, so an empty tenant
// means that the flag was not given.

// tenantJSON is the JSON form of a tenant.
type tenantJSON struct {
	Name        string    `json:"name,omitempty"` // only in a list
	Jobs        int       `json:"jobs"`
	Claimed     int       `json:"claimed"`
	DeadLetters int       `json:"deadLetters,omitempty"` // not counted for a list
	Limit       int       `json:"limit"`
	Paused      bool      `json:"paused"`
	HeldUntil   time.Time `json:"heldUntil,omitzero"`
}

func newTenantJSON(name string, st recipes.TenantStats) tenantJSON {
	return tenantJSON{
		Name: name, Jobs: st.Jobs, Claimed: st.Claimed, Limit: st.Limit, Paused: st.Paused,
		HeldUntil: st.HeldUntil.UTC(),
	}
}

func (g *queueCommands) printTenantStats(ctx context.Context, q *rawQueue, tenant recipes.Tenant[[]byte]) error {
	st, err := tenant.Stats(ctx)
	if err != nil {
		return err
	}
	whole, err := q.Stats(ctx)
	if err != nil {
		return err
	}
	shown := newTenantJSON("", st)
	if shown.DeadLetters, err = jobjson.CountDeadLetters(ctx, tenant, st.Jobs, whole); err != nil {
		return err
	}
	if g.out.format == "json" {
		return g.out.printJSON(shown)
	}
	return g.out.print(factsText(
		fact{"jobs", st.Jobs, true},
		fact{"claimed", st.Claimed, true},
		fact{"deadLetters", shown.DeadLetters, shown.DeadLetters > 0},
		fact{"limit", st.Limit, st.Limit > 0},
		fact{"paused", st.Paused, st.Paused},
		fact{"heldUntil", tickText(st.HeldUntil), !st.HeldUntil.IsZero()},
	))
}

func (g *queueCommands) tenantsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "tenants [--largest N|--stopped] [--limit N] [--after TENANT] PATH",
		Short: "List the tenants that have jobs or settings",
		Args:  arguments(1, 1),
	}
	var opt recipes.TenantsOptions
	cmd.Flags().IntVar(&opt.Largest, "largest", 0, "list this `number` of tenants with the most jobs, up to 1000")
	cmd.Flags().BoolVar(&opt.Stopped, "stopped", false, "list only the tenants that are paused or held")
	cmd.Flags().StringVar(&opt.After, "after", "", "start after this `tenant`")
	limit := cmd.Flags().Int("limit", 1000, "list at most this `number` of tenants")
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, _ []string) error {
		switch {
		case *limit < 1:
			return exit.Usagef("--limit %d: it must be positive", *limit)
		case cmd.Flags().Changed("largest") && opt.Largest < 1:
			return exit.Usagef("--largest %d: it must be positive", opt.Largest)
		}
		tenants, more, err := jobjson.Tenants(ctx, q, opt, *limit)
		if len(tenants) == 0 {
			err = g.warnIfUnused(ctx, q, err)
		}
		if err != nil {
			return err
		}
		if more {
			g.out.Notef("there are more tenants: continue with --after %s", oneLine(tenants[*limit-1].Name))
		}
		return g.printTenants(tenants)
	})
}

func (g *queueCommands) printTenants(tenants []recipes.TenantInfo) error {
	if g.out.format == "json" {
		list := []tenantJSON{}
		for _, t := range tenants {
			list = append(list, newTenantJSON(t.Name, t.TenantStats))
		}
		return g.out.printJSON(list)
	}
	return g.out.table("TENANT\tJOBS\tCLAIMED\tLIMIT\tPAUSED\tHELD UNTIL", func(w *tabwriter.Writer) {
		for _, t := range tenants {
			limit, paused := "-", "-"
			if t.Limit > 0 {
				limit = strconv.Itoa(t.Limit)
			}
			if t.Paused {
				paused = "paused"
			}
			fmt.Fprintf(w, "%s\t%d\t%d\t%s\t%s\t%s\n",
				oneLine(t.Name), t.Jobs, t.Claimed, limit, paused, tickText(t.HeldUntil))
		}
	})
}

func (g *queueCommands) holdCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "hold --tenant TENANT PATH DURATION",
		Short: "Start no jobs of a tenant for a while",
		Long: "Start no jobs of a tenant for a while, such as 10m. It never shortens an earlier hold.\n" +
			"To end a hold, run queue resume with the same --tenant.",
		Args: arguments(2, 2),
	}
	tenant := cmd.Flags().String("tenant", "", "the `tenant` to hold")
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, args []string) error {
		if *tenant == "" {
			return exit.Usagef("usage: zkctl queue %s", cmd.Use)
		}
		d, err := time.ParseDuration(args[0])
		if err != nil || d <= 0 {
			return exit.Usagef("hold %q: expected a positive duration, such as 10m", args[0])
		}
		return g.warnIfUnused(ctx, q, q.Tenant(*tenant).Hold(ctx, d))
	})
}

func (g *queueCommands) deleteTenantCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "delete-tenant --tenant TENANT PATH [DEAD-LETTER-QUEUE...]",
		Short: "Delete the jobs, dead letters and settings of a tenant",
		Long: "Delete the jobs, given-up jobs and settings of a tenant, and its dead letters in the named queues.\n" +
			"It prints the number of jobs and dead letters. Running jobs are canceled. This cannot be undone.\n" +
			"If --timeout ends it early, the tenant may stay paused: run it again for the rest.",
		Args: arguments(1, math.MaxInt),
	}
	tenant := cmd.Flags().String("tenant", "", "the `tenant` to delete")
	return g.onQueue(cmd, func(ctx context.Context, q *rawQueue, deadLetters []string) error {
		if *tenant == "" {
			return exit.Usagef("usage: zkctl queue %s", cmd.Use)
		}
		n, err := jobjson.DeleteTenant(ctx, q, *tenant, deadLetters)
		if n == 0 {
			err = g.warnIfUnused(ctx, q, err)
		}
		return g.printCount("count", "deleting", n, err)
	})
}
