// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"
	"github.com/spf13/cobra"
)

// quotaPath is where the quota of a path is.
func (a *app) quotaPath(path string) (string, error) {
	if strings.Contains(a.servers, "/") {
		return "", usagef("quotas are outside of the chroot: give --server without one")
	}
	if err := zk.ValidPath(path); err != nil || path == "/" || path == "/zookeeper" || strings.HasPrefix(path, "/zookeeper/") {
		return "", usagef("%s cannot have a quota", path)
	}
	return quotaRoot + path, nil
}

func (a *app) setQuotaCommand() *cobra.Command {
	var values [len(quotaLimits)]int64
	cmd := &cobra.Command{
		Use:   "setquota -n|-b|-N|-B VALUE PATH",
		Short: "Limit the znodes or the data below a path",
		Long: "Limit how many znodes there may be below PATH, or how many bytes of data. Going over a soft limit is\n" +
			"logged. Writes that go over a hard limit are refused, if the servers enforce quotas. Other limits of\n" +
			"the same quota stay. A quota cannot be inside another one.",
		Example: "  zkctl setquota -n 1000 /app\n" +
			"  zkctl setquota -N 2000 /app",
		Args:              arguments(1, 1),
		ValidArgsFunction: a.complete,
	}
	for i, l := range quotaLimits {
		cmd.Flags().Int64VarP(&values[i], l.name, l.flag, -1, l.help)
	}
	cmd.RunE = a.connected(func(ctx context.Context, c *wire.Client, args []string) error {
		at, err := a.quotaPath(args[0])
		if err != nil {
			return err
		}
		given := map[string]int64{}
		for i, l := range quotaLimits {
			if cmd.Flags().Changed(l.name) {
				if given[l.name] = values[i]; values[i] < 0 {
					return usagef("-%s %d: it must not be negative; delquota takes a limit away", l.flag, values[i])
				}
			}
		}
		if len(given) == 0 {
			return usagef("usage: zkctl %s", cmd.Use)
		}
		if _, ok, err := c.Exists(ctx, args[0]); err != nil || !ok {
			return errors.Join(err, &zk.Error{Op: "set quota", Path: args[0], Code: zk.ErrNoNode})
		}
		if err := noNestedQuota(ctx, c, at); err != nil {
			return err
		}
		text, st, err := c.Get(ctx, at+"/zookeeper_limits")
		if errors.Is(err, zk.ErrNoNode) {
			limits := limitsOf("")
			maps.Copy(limits, given)
			return createQuota(ctx, c, at, limitsText(limits))
		}
		if err != nil {
			return err
		}
		limits := limitsOf(string(text))
		maps.Copy(limits, given)
		_, err = c.Set(ctx, at+"/zookeeper_limits", []byte(limitsText(limits)), st.Version)
		return err
	})
	return cmd
}

func (a *app) listQuotaCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "listquota PATH",
		Short: "Print a quota, and how much of it is used",
		Args:  arguments(1, 1),
		RunE: a.connected(func(ctx context.Context, c *wire.Client, args []string) error {
			at, err := a.quotaPath(args[0])
			if err != nil {
				return err
			}
			results, err := c.MultiRead(ctx, zk.ReadRequest{Path: at + "/zookeeper_limits"}, zk.ReadRequest{Path: at + "/zookeeper_stats"})
			if err != nil {
				return err
			}
			for _, r := range results {
				if r.Code != 0 {
					return &zk.Error{Op: "list quota", Path: args[0], Code: r.Code}
				}
			}
			limits, used := limitsOf(string(results[0].Data)), parseQuota(string(results[1].Data))
			if a.output == "json" {
				return a.printJSON(struct {
					Path   string           `json:"path"`
					Limits map[string]int64 `json:"limits"`
					Used   map[string]int64 `json:"used"`
				}{args[0], limits, used})
			}
			return a.print(fmt.Sprintf("count = %d\nbytes = %d\ncountLimit = %d\nbytesLimit = %d\ncountHardLimit = %d\nbytesHardLimit = %d\n",
				used["count"], used["bytes"], limits["count"], limits["bytes"], limits["countHardLimit"], limits["byteHardLimit"]))
		}),
		ValidArgsFunction: a.complete,
	}
}

func (a *app) delQuotaCommand() *cobra.Command {
	var which [len(quotaLimits)]bool
	cmd := &cobra.Command{
		Use:               "delquota [-n|-b|-N|-B] PATH",
		Short:             "Remove a quota, or one of its limits",
		Args:              arguments(1, 1),
		ValidArgsFunction: a.complete,
	}
	for i, l := range quotaLimits {
		cmd.Flags().BoolVarP(&which[i], l.name, l.flag, false, "remove only the "+l.help)
	}
	cmd.RunE = a.connected(func(ctx context.Context, c *wire.Client, args []string) error {
		at, err := a.quotaPath(args[0])
		if err != nil {
			return err
		}
		text, st, err := c.Get(ctx, at+"/zookeeper_limits")
		if err != nil {
			return err
		}
		limits, some := limitsOf(string(text)), false
		for i, l := range quotaLimits {
			if which[i] {
				limits[l.name], some = -1, true
			}
		}
		if some {
			_, err := c.Set(ctx, at+"/zookeeper_limits", []byte(limitsText(limits)), st.Version)
			return err
		}
		return deleteQuota(ctx, c, at, st.Version)
	})
	return cmd
}
