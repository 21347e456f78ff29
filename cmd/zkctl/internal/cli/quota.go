// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"
	"github.com/spf13/cobra"
)

// A quota on /a is two znodes: /zookeeper/quota/a/zookeeper_limits says what may be, zookeeper_stats what is. Servers keep the
// latter up to date.
const quotaRoot = "/zookeeper/quota"

// quotaLimits are the limits that a quota may have; -1 is none.
var quotaLimits = [...]struct{ flag, name, help string }{
	{"n", "count", "soft limit on the number of znodes, PATH included"},
	{"b", "bytes", "soft limit on the bytes of data"},
	{"N", "countHardLimit", "hard limit on the number of znodes, PATH included"},
	{"B", "byteHardLimit", "hard limit on the bytes of data"},
}

// parseQuota reads the text of either znode.
func parseQuota(text string) map[string]int64 {
	q := map[string]int64{}
	for f := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' || r == ';' }) {
		name, value, _ := strings.Cut(f, "=")
		if n, err := strconv.ParseInt(strings.TrimRight(value, "="), 10, 64); err == nil {
			q[name] = n
		}
	}
	return q
}

// limitsText is what zookeeper_limits has, in the form that old servers read too.
func limitsText(q map[string]int64) string {
	return fmt.Sprintf("count=%d,bytes=%d=;byteHardLimit=%d;countHardLimit=%d", q["count"], q["bytes"], q["byteHardLimit"], q["countHardLimit"])
}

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

// createQuota makes the znodes of a quota, and those above them: all or nothing, since it may not be allowed.
func createQuota(ctx context.Context, c *wire.Client, at, limits string) error {
	var ops []wire.Op
	for i := len(quotaRoot) + 1; i <= len(at); i++ {
		if i < len(at) && at[i] != '/' {
			continue
		}
		if _, ok, err := c.Exists(ctx, at[:i]); err != nil {
			return err
		} else if !ok {
			ops = append(ops, wire.OpCreate(at[:i], nil, zk.Persistent))
		}
	}
	ops = append(ops, wire.OpCreate(at+"/zookeeper_limits", []byte(limits), zk.Persistent), wire.OpCreate(at+"/zookeeper_stats", []byte("count=0,bytes=0"), zk.Persistent))
	_, err := c.Txn(ctx, ops...)
	return err
}

// deleteQuota deletes the znodes of a quota, and those above them that nothing else needs.
func deleteQuota(ctx context.Context, c *wire.Client, at string, version int32) error {
	if _, err := c.Txn(ctx, wire.OpDelete(at+"/zookeeper_limits", version), wire.OpDelete(at+"/zookeeper_stats", zk.AnyVersion)); err != nil {
		return err
	}
	for ; at != quotaRoot; at = at[:strings.LastIndexByte(at, '/')] {
		if err := c.Delete(ctx, at, zk.AnyVersion); err != nil {
			if errors.Is(err, zk.ErrNotEmpty) || errors.Is(err, zk.ErrNoNode) {
				return nil
			}
			return err
		}
	}
	return nil
}

// limitsOf is parseQuota with -1 for the limits that the text does not have.
func limitsOf(text string) map[string]int64 {
	q := parseQuota(text)
	for _, l := range quotaLimits {
		if _, ok := q[l.name]; !ok {
			q[l.name] = -1
		}
	}
	return q
}

// quotas are all that an ensemble has, which are outside of a chroot.
type quotas struct {
	c  *wire.Client
	at string // where those are that clients with the chroot would look for in quotaRoot
}

// quotasOf reaches the quotas of the ensemble that c has a session with.
func (a *app) quotasOf(ctx context.Context, c *wire.Client, servers string, auth []string) (quotas, error) {
	hosts, chroot, _ := strings.Cut(servers, "/")
	if chroot = strings.TrimSuffix(chroot, "/"); chroot == "" {
		return quotas{c, quotaRoot}, nil
	}
	c, err := a.dialOther(ctx, hosts, auth)
	return quotas{c, quotaRoot + "/" + chroot}, err
}

// read returns the limits at root and below, by the path that they are about.
func (q quotas) read(ctx context.Context, a *app, root string) (map[string]string, error) {
	limits := map[string]string{}
	paths, err := a.subtree(ctx, q.c, q.at+strings.TrimSuffix(root, "/"))
	if errors.Is(err, zk.ErrNoNode) {
		return limits, nil
	} else if err != nil {
		return nil, err
	}
	paths = slices.DeleteFunc(paths, func(path string) bool { return !strings.HasSuffix(path, "/zookeeper_limits") })
	for batch := range slices.Chunk(paths, dumpBatch) {
		var results []zk.ReadResult
		err := a.brief(ctx, func(ctx context.Context) (err error) { results, err = a.datas(ctx, q.c, batch); return err })
		if err != nil {
			return nil, err
		}
		for i, r := range results {
			switch r.Code {
			case 0:
				limits[parentOf(batch[i])[len(q.at):]] = limitsText(limitsOf(string(r.Data)))
			case zk.ErrNoNode: // it has just gone
			default:
				return nil, &zk.Error{Op: "read", Path: batch[i], Code: r.Code}
			}
		}
	}
	return limits, nil
}

// plan is what has to be done until the limits are those wanted. With prune, others are to go.
func (q quotas) plan(have, want map[string]string, prune bool) *plan {
	p := &plan{}
	add := func(path, text string, fn func(ctx context.Context, at string) error) {
		if _, there := have[path]; there {
			p.overwrites++
		}
		p.changes = append(p.changes, change{text: text + " " + cmp.Or(path, "/"), alone: func(ctx context.Context) error { return fn(ctx, q.at+path) }})
	}
	for _, path := range slices.Sorted(maps.Keys(want)) {
		limits := want[path]
		if have[path] == limits || q.at+path == quotaRoot { // the root has none
			continue
		}
		text := "setquota"
		for _, l := range quotaLimits {
			if v := limitsOf(limits)[l.name]; v >= 0 {
				text += fmt.Sprintf(" -%s %d", l.flag, v)
			}
		}
		add(path, text, func(ctx context.Context, at string) error {
			_, err := q.c.Set(ctx, at+"/zookeeper_limits", []byte(limits), zk.AnyVersion)
			if errors.Is(err, zk.ErrNoNode) {
				err = createQuota(ctx, q.c, at, limits)
			}
			return err
		})
	}
	for _, path := range slices.Sorted(maps.Keys(have)) {
		if _, wanted := want[path]; prune && !wanted {
			add(path, "delquota", func(ctx context.Context, at string) error { return deleteQuota(ctx, q.c, at, zk.AnyVersion) })
		}
	}
	return p
}

// noNestedQuota refuses a quota above or below another: servers count for the innermost alone.
func noNestedQuota(ctx context.Context, c *wire.Client, at string) error {
	for i := len(quotaRoot) + 1; i < len(at); i++ {
		if at[i] != '/' {
			continue
		}
		if _, ok, err := c.Exists(ctx, at[:i]+"/zookeeper_limits"); err != nil {
			return err
		} else if ok {
			return usagef("%s has a quota already, and there is none within another", at[len(quotaRoot):i])
		}
	}
	names, _, err := c.Children(ctx, at)
	if errors.Is(err, zk.ErrNoNode) {
		return nil
	}
	for _, n := range names {
		if n != "zookeeper_limits" && n != "zookeeper_stats" {
			return usagef("something below %s has a quota already, and there is none within another", at[len(quotaRoot):])
		}
	}
	return err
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
