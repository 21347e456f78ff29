// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
)

// Restoration describes a restore or an import: which records of the file to
// write, and where in the tree to put them.
type Restoration struct {
	Records []*Record
	Root    string // the subtree that the records describe; nothing outside it is deleted
	Base    string // the path prefix that To replaces; either Root or an ancestor of Root
	To      string // if not empty, replaces Base in all paths
	Prune   bool   // delete the znodes below Root that have no record
}

// Select restricts the restoration to the subtree at path, and sets Base to
// path. It fails if the file has no records in that subtree.
func (r *Restoration) Select(path string) error {
	if err := tree.ValidPath(path); err != nil {
		return err
	}
	r.Records = slices.DeleteFunc(r.Records, func(z *Record) bool { return !zkpath.Within(z.Path, path) })
	if len(r.Records) == 0 {
		return &zk.Error{Op: "restore", Path: path, Code: zk.ErrNoNode, Err: errors.New("the file has nothing there")}
	}
	r.Base = path
	if zkpath.Within(path, r.Root) {
		r.Root = path
	}
	return nil
}

// place maps a path in the file to the path at which the znode is restored.
func (r *Restoration) place(path string) string {
	if r.To == "" {
		return path
	}
	below := strings.TrimPrefix(strings.TrimSuffix(path, "/"), strings.TrimSuffix(r.Base, "/"))
	return cmp.Or(strings.TrimSuffix(r.To, "/")+below, "/")
}

// PlanRestore returns the changes that restore the records of r. The plan also
// advances the sequence counters, so that new sequential znodes get higher
// numbers than any that were used before the backup.
func (t Target) PlanRestore(ctx context.Context, r Restoration) (*Plan, error) {
	list := make([]*Record, len(r.Records))
	for i, z := range r.Records {
		list[i] = new(*z)
		list[i].Path = r.place(z.Path)
	}
	counters, doubtful := backup.NextSequences(list)
	if len(doubtful) > 0 {
		t.Report.Notef("%s is not treated as a sequential znode, because its number is too high: "+
			`if it is one, give its parent a higher number as "creates"`, doubtful[0])
	}
	vacant := map[string]int64{}
	for _, z := range list {
		// Do not restore the counter of a queue's job. That counter counts the
		// job's deliveries, which start over together with the znode's version.
		if _, isJob := layout.ParseEntry(zkpath.Base(z.Path)); !isJob && z.Creates > counters[z.Path] {
			vacant[z.Path] = z.Creates - counters[z.Path]
			counters[z.Path] = z.Creates
		}
	}
	p, err := t.plan(ctx, list, counters)
	if err != nil {
		return nil, err
	}
	p.vacant = vacant
	if r.Prune && len(list) > 0 {
		err = t.planPrune(ctx, p, r.place(r.Root))
	}
	return p, err
}
