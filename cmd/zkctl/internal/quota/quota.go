// SPDX-License-Identifier: Apache-2.0

package quota

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/wire"
)

// Root is the znode below which quotas are stored. A quota on /a consists of
// two znodes below Root/a: zookeeper_limits holds the limits, and
// zookeeper_stats holds the current usage, which the servers keep up to date.
const Root = "/zookeeper/quota"

// Limits lists the four limits that a quota can have, each with its short flag,
// its name and its help text. A limit whose value is -1 is not set.
var Limits = [...]struct{ Flag, Name, Help string }{
	{"n", "count", "soft limit on the number of znodes, PATH included"},
	{"b", "bytes", "soft limit on the bytes of data"},
	{"N", "countHardLimit", "hard limit on the number of znodes, PATH included"},
	{"B", "byteHardLimit", "hard limit on the bytes of data"},
}

// parseQuota parses the data of a zookeeper_limits or zookeeper_stats znode,
// and returns the values by name.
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

// ParseLimits parses the data of a zookeeper_limits znode. The result has an
// entry for every limit in [Limits], which is -1 if the text does not set that
// limit.
func ParseLimits(text string) map[string]int64 {
	q := parseQuota(text)
	for _, l := range Limits {
		if _, ok := q[l.Name]; !ok {
			q[l.Name] = -1
		}
	}
	return q
}

// FormatLimits returns the data for a zookeeper_limits znode, in a format that
// old servers can read too.
func FormatLimits(q map[string]int64) string {
	return fmt.Sprintf("count=%d,bytes=%d=;byteHardLimit=%d;countHardLimit=%d", q["count"], q["bytes"],
		q["byteHardLimit"], q["countHardLimit"])
}

// Create creates the two znodes of a quota, and any missing parents. The
// argument "at" is the path under which the quota is stored: [Root], followed
// by the path that the quota limits. Create uses a single transaction, because
// an ACL might allow only some of the znodes to be created.
func Create(ctx context.Context, c *tree.Client, at, limits string) error {
	acl, err := c.InheritedACL(ctx, at)
	if err != nil {
		return err
	}
	var ops []wire.Op
	for i := len(Root) + 1; i <= len(at); i++ {
		if i < len(at) && at[i] != '/' {
			continue
		}
		if _, ok, err := c.Exists(ctx, at[:i]); err != nil {
			return err
		} else if !ok {
			ops = append(ops, wire.OpCreate(at[:i], nil, zk.Persistent).WithACL(acl...))
		}
	}
	ops = append(ops, wire.OpCreate(at+"/zookeeper_limits", []byte(limits), zk.Persistent).WithACL(acl...),
		wire.OpCreate(at+"/zookeeper_stats", []byte("count=0,bytes=0"), zk.Persistent).WithACL(acl...))
	_, err = c.Txn(ctx, ops...)
	return err
}

// Delete deletes the two znodes of a quota, and then those of their ancestors
// below [Root] that have become empty. The argument "at" is the path under
// which the quota is stored: Root, followed by the path that the quota limits.
func Delete(ctx context.Context, c *tree.Client, at string, version int32) error {
	if _, err := c.Txn(ctx, wire.OpDelete(at+"/zookeeper_limits", version),
		wire.OpDelete(at+"/zookeeper_stats", zk.AnyVersion)); err != nil {
		return err
	}
	for ; at != Root; at = zkpath.Parent(at) {
		if err := c.Delete(ctx, at, zk.AnyVersion); err != nil {
			if errors.Is(err, zk.ErrNotEmpty) || errors.Is(err, zk.ErrNoNode) {
				return nil
			}
			return err
		}
	}
	return nil
}

// checkNotNested returns an error if an ancestor or a descendant of the quota's
// path already has a quota. Quotas must not be nested, because servers count a
// znode only towards the innermost quota.
func checkNotNested(ctx context.Context, c *tree.Client, at string) error {
	for i := len(Root) + 1; i < len(at); i++ {
		if at[i] != '/' {
			continue
		}
		if _, ok, err := c.Exists(ctx, at[:i]+"/zookeeper_limits"); err != nil {
			return err
		} else if ok {
			return exit.Usagef("%s already has a quota, and quotas cannot be nested", at[len(Root):i])
		}
	}
	names, _, err := c.Children(ctx, at)
	if errors.Is(err, zk.ErrNoNode) {
		return nil
	}
	for _, n := range names {
		if n != "zookeeper_limits" && n != "zookeeper_stats" {
			return exit.Usagef("something below %s already has a quota, and quotas cannot be nested",
				at[len(Root):])
		}
	}
	return err
}

// Set sets the given limits of the quota on path, and leaves its other limits
// unchanged. It creates the quota if there is none.
func Set(ctx context.Context, c *tree.Client, path string, given map[string]int64) error {
	at := Root + path
	if _, ok, err := c.Exists(ctx, path); err != nil {
		return err
	} else if !ok {
		return &zk.Error{Op: "set quota", Path: path, Code: zk.ErrNoNode}
	}
	if err := checkNotNested(ctx, c, at); err != nil {
		return err
	}
	text, st, err := c.Get(ctx, at+"/zookeeper_limits")
	if errors.Is(err, zk.ErrNoNode) {
		limits := ParseLimits("")
		maps.Copy(limits, given)
		return Create(ctx, c, at, FormatLimits(limits))
	}
	if err != nil {
		return err
	}
	limits := ParseLimits(string(text))
	maps.Copy(limits, given)
	_, err = c.Set(ctx, at+"/zookeeper_limits", []byte(FormatLimits(limits)), st.Version)
	return err
}

// Read returns the limits of the quota on path, and how much is used.
func Read(ctx context.Context, c *tree.Client, path string) (limits, used map[string]int64, err error) {
	at := Root + path
	results, err := c.ReadData(ctx, []string{at + "/zookeeper_limits", at + "/zookeeper_stats"})
	if err != nil {
		return nil, nil, err
	}
	for _, r := range results {
		if r.Code != 0 {
			return nil, nil, &zk.Error{Op: "list quota", Path: path, Code: r.Code}
		}
	}
	return ParseLimits(string(results[0].Data)), parseQuota(string(results[1].Data)), nil
}

// Remove removes the named limits from the quota on path. If names is empty, it
// removes the whole quota.
func Remove(ctx context.Context, c *tree.Client, path string, names []string) error {
	at := Root + path
	text, st, err := c.Get(ctx, at+"/zookeeper_limits")
	if err != nil {
		return err
	}
	if len(names) == 0 {
		return Delete(ctx, c, at, st.Version)
	}
	limits := ParseLimits(string(text))
	for _, name := range names {
		limits[name] = -1
	}
	_, err = c.Set(ctx, at+"/zookeeper_limits", []byte(FormatLimits(limits)), st.Version)
	return err
}
