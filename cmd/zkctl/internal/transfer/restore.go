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
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// Restoration says which records of a file go where.
type Restoration struct {
	Records []*Record
	Root    string // the subtree that the records describe; nothing outside it is deleted
	Base    string // Root, or a path above it
	To      string // takes the place of Base in all paths, unless it is empty
	Prune   bool   // delete the znodes below Root that have no record
}

// Select keeps the records at path and below, and makes path the Base.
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

// place returns where a path of the file goes.
func (r *Restoration) place(path string) string {
	if r.To == "" {
		return path
	}
	below := strings.TrimPrefix(strings.TrimSuffix(path, "/"), strings.TrimSuffix(r.Base, "/"))
	return cmp.Or(strings.TrimSuffix(r.To, "/")+below, "/")
}

// PlanRestore plans to put the records back. New sequential znodes will get
// higher numbers than any before the backup.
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
		// A job's counter is its deliveries, which start again with its version.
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
