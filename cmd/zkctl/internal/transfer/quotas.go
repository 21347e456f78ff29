// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/quota"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/util/zkpath"
)

// quotas reads and changes the quotas of one side of a migration. Quotas are
// stored outside any chroot, so if the migration uses a chroot, c is a separate
// session without one.
type quotas struct {
	c  *tree.Client
	at string // quota.Root, followed by the chroot
}

// openQuotas returns the quotas of the ensemble that c is connected to. The
// argument servers is the connection string of c. Quotas are stored outside any
// chroot, so if that string has a chroot, openQuotas opens a new session
// without it. Otherwise it reuses c.
func (m *Migration) openQuotas(ctx context.Context, c *tree.Client, servers string, auth []string) (quotas, error) {
	hosts, chroot, _ := strings.Cut(servers, "/")
	chroot = strings.TrimSuffix(chroot, "/")
	if chroot == "" {
		return quotas{c, quota.Root}, nil
	}
	c, err := m.Dialer.DialOther(ctx, hosts, auth)
	return quotas{c, quota.Root + "/" + chroot}, err
}

// read returns the quotas on root and on the znodes below it. The result maps
// the path that a quota limits to the text of its limits.
func (q quotas) read(ctx context.Context, root string) (map[string]string, error) {
	limits := map[string]string{}
	paths, err := q.c.ListSubtree(ctx, q.at+strings.TrimSuffix(root, "/"))
	if errors.Is(err, zk.ErrNoNode) {
		return limits, nil
	} else if err != nil {
		return nil, err
	}
	paths = slices.DeleteFunc(paths, func(path string) bool { return !strings.HasSuffix(path, "/zookeeper_limits") })
	for batch := range slices.Chunk(paths, tree.DataBatch) {
		var results []zk.ReadResult
		err := q.c.WithTimeout(ctx, func(ctx context.Context) (err error) {
			results, err = q.c.ReadData(ctx, batch)
			return err
		})
		if err != nil {
			return nil, err
		}
		for i, r := range results {
			switch r.Code {
			case 0:
				limits[zkpath.Parent(batch[i])[len(q.at):]] = quota.FormatLimits(quota.ParseLimits(string(r.Data)))
			case zk.ErrNoNode: // the quota was deleted after it was listed
			default:
				return nil, &zk.Error{Op: "read", Path: batch[i], Code: r.Code}
			}
		}
	}
	return limits, nil
}

// plan returns the changes that turn the existing quotas (the first argument)
// into the wanted quotas (the second). An existing quota that is not wanted is
// deleted if prune is true, and is kept otherwise.
func (q quotas) plan(have, want map[string]string, prune bool) *Plan {
	p := &Plan{}
	add := func(path, text string, fn func(ctx context.Context, at string) error) {
		if _, there := have[path]; there {
			p.overwrites++
		}
		p.changes = append(p.changes,
			change{text: text + " " + cmp.Or(path, "/"), run: func(ctx context.Context) error {
				return fn(ctx, q.at+path)
			}})
	}
	for _, path := range slices.Sorted(maps.Keys(want)) {
		limits := want[path]
		if have[path] == limits || q.at+path == quota.Root { // the root cannot have a quota
			continue
		}
		text := "setquota"
		for _, l := range quota.Limits {
			if v := quota.ParseLimits(limits)[l.Name]; v >= 0 {
				text += fmt.Sprintf(" -%s %d", l.Flag, v)
			}
		}
		add(path, text, func(ctx context.Context, at string) error {
			_, err := q.c.Set(ctx, at+"/zookeeper_limits", []byte(limits), zk.AnyVersion)
			if errors.Is(err, zk.ErrNoNode) {
				err = quota.Create(ctx, q.c, at, limits)
			}
			return err
		})
	}
	for _, path := range slices.Sorted(maps.Keys(have)) {
		if _, wanted := want[path]; !wanted && !prune {
			p.surplus = append(p.surplus, "the quota of "+cmp.Or(path, "/"))
		} else if !wanted {
			add(path, "delquota", func(ctx context.Context, at string) error {
				return quota.Delete(ctx, q.c, at, zk.AnyVersion)
			})
		}
	}
	return p
}
