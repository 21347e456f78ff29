// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/wire"
)

// Target is the ensemble that plans are made for and applied to.
type Target struct {
	C      *tree.Client
	Report Reporter
}

// Plan is the list of changes that make a tree equal to a list of records.
type Plan struct {
	changes    []change
	overwrites int              // changes that destroy existing data
	counts     map[string]int64 // by path, the least number that the next sequential child may have
}

// change is one step.
type change struct {
	op   wire.Op
	run  func(context.Context) error // replaces op for a change that cannot be in a transaction
	text string
	size int
}

func (p *Plan) add(size int, text string, op wire.Op) {
	p.changes = append(p.changes, change{op: op, text: text, size: size + 200})
}

// Len returns the number of changes.
func (p *Plan) Len() int { return len(p.changes) }

// Text lists the changes, one a line.
func (p *Plan) Text() string {
	var b strings.Builder
	for _, c := range p.changes {
		b.WriteString(c.text + "\n")
	}
	return b.String()
}

// plan compares the tree with the records, whose paths place translates. With
// prune it also plans to delete the other znodes below root.
func (t Target) plan(
	ctx context.Context, root string, list []*Record, place func(string) string, prune bool,
) (*Plan, error) {
	p := &Plan{counts: map[string]int64{}}
	hasACLs := slices.ContainsFunc(list, func(r *Record) bool { return len(r.ACL) > 0 })
	there := &Dump{report: t.Report, c: t.C, noACL: !hasACLs, znodes: map[string]*Record{}}
	wanted, above := map[string]bool{}, map[string]bool{}
	for _, r := range list {
		wanted[place(r.Path)] = true
	}
	for path := range wanted {
		for up := tree.Parent(path); up != "" && !wanted[up] && !above[up]; up = tree.Parent(up) {
			above[up] = true
		}
	}
	if err := there.read(ctx, slices.Collect(maps.Keys(wanted))); err != nil {
		return nil, err
	}
	parents := &Dump{report: t.Report, c: t.C, noACL: true, znodes: map[string]*Record{}}
	if err := parents.read(ctx, slices.Collect(maps.Keys(above))); err != nil {
		return nil, err
	}
	for _, path := range slices.SortedFunc(maps.Keys(above), tree.Compare) {
		if parents.znodes[path] == nil && !tree.Within(path, "/zookeeper") {
			p.add(0, "create "+path, wire.OpCreate(path, nil, zk.Persistent))
		}
	}
	var lists []change // last, since they may take away the permission for the rest
	for _, r := range list {
		path := place(r.Path)
		if tree.Within(path, "/zookeeper") {
			continue
		}
		op, err := r.createOp(path)
		if err != nil {
			return nil, err
		}
		if r.Creates > 0 {
			p.counts[path] = max(p.counts[path], r.Creates)
		}
		data, _ := r.decodeData()
		old := there.znodes[path]
		if old == nil {
			p.add(len(data), "create "+path, op)
			if n := tree.Sequence(path); n >= 0 {
				up := cmp.Or(tree.Parent(path), "/")
				p.counts[up] = max(p.counts[up], n+1)
			}
			continue
		}
		if have, _ := old.decodeData(); !bytes.Equal(have, data) {
			p.overwrites++
			p.add(len(data), "set "+path, wire.OpSet(path, data, zk.AnyVersion))
		}
		if len(r.ACL) > 0 && !slices.Equal(old.ACL, r.ACL) {
			acl, _ := r.parseACL()
			p.overwrites++
			lists = append(lists, change{text: "setAcl " + path, run: func(ctx context.Context) error {
				_, err := t.C.SetACL(ctx, path, acl, zk.AnyVersion)
				return err
			}})
		}
	}
	if prune {
		now, err := t.C.ListSubtree(ctx, root)
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return nil, err
		}
		unwanted := slices.DeleteFunc(now, func(path string) bool { return wanted[path] })
		if err := t.planDeletes(ctx, p, unwanted); err != nil {
			return nil, err
		}
	}
	p.changes = append(p.changes, lists...)
	return p, nil
}

// planDeletes plans to delete those paths that exist. It keeps ephemeral
// znodes, which belong to live sessions.
func (t Target) planDeletes(ctx context.Context, p *Plan, paths []string) error {
	there := &Dump{report: t.Report, c: t.C, noACL: true, znodes: map[string]*Record{}}
	if err := there.read(ctx, paths); err != nil {
		return err
	}
	for _, r := range slices.Backward(there.sorted()) {
		if r.Path != "/" {
			p.overwrites++
			p.add(0, "delete "+r.Path, wire.OpDelete(r.Path, zk.AnyVersion))
		}
	}
	return nil
}

// ConfirmOverwrites calls confirm if the plans would change or delete existing
// data.
func ConfirmOverwrites(confirm func(question string) error, plans ...*Plan) error {
	changes, overwrites := 0, 0
	for _, p := range plans {
		changes += len(p.changes)
		overwrites += p.overwrites
	}
	if overwrites == 0 {
		return nil
	}
	return confirm(fmt.Sprintf("%d changes, of which %d change or delete what is there. Go on?", changes, overwrites))
}

// Apply makes the changes, in as few transactions as their size allows.
func (t Target) Apply(ctx context.Context, p *Plan) error {
	defer t.Report.Progress("")
	for done := 0; done < len(p.changes); {
		next := p.changes[done:]
		n, size := 0, 0
		for n < len(next) && next[n].run == nil && n < tree.TxnBatch && (n == 0 || size+next[n].size < 512<<10) {
			size += next[n].size
			n++
		}
		err := t.C.WithTimeout(ctx, func(ctx context.Context) error {
			if n == 0 {
				n = 1
				return next[0].run(ctx)
			}
			ops := make([]wire.Op, n)
			for i := range ops {
				ops[i] = next[i].op
			}
			_, err := t.C.Txn(ctx, ops...)
			return err
		})
		if err != nil {
			return fmt.Errorf("after %d of %d changes: %w; run it again to go on", done, len(p.changes), err)
		}
		done += n
		t.Report.Progress(fmt.Sprintf("%d of %d changes", done, len(p.changes)))
	}
	return t.advanceSequences(ctx, p.counts)
}

// advanceSequences ensures that no sequence number is used twice. A server
// takes it from the count of children that a znode ever had, which no request
// can set. So this creates and deletes children until the count is high enough.
func (t Target) advanceSequences(ctx context.Context, counts map[string]int64) error {
	for some := range slices.Chunk(slices.Sorted(maps.Keys(counts)), tree.DataBatch) {
		missing := make([]int64, len(some))
		errs := make([]error, len(some))
		var all sync.WaitGroup
		for i, path := range some {
			all.Go(func() {
				errs[i] = t.C.WithTimeout(ctx, func(ctx context.Context) error {
					st, there, err := t.C.Exists(ctx, path)
					if there {
						missing[i] = counts[path] - (int64(st.Cversion)+int64(st.NumChildren))/2
					}
					return err
				})
			})
		}
		all.Wait()
		if err := cmp.Or(errs...); err != nil {
			return err
		}
		var ops []wire.Op // all in one transaction, where they are few
		for i, path := range some {
			if len(ops) <= tree.TxnBatch {
				ops = append(ops, skipOps(path, min(missing[i], tree.TxnBatch))...)
			}
		}
		if len(ops) == 0 {
			continue
		}
		if len(ops) <= tree.TxnBatch {
			err := t.C.WithTimeout(ctx, func(ctx context.Context) error { _, err := t.C.Txn(ctx, ops...); return err })
			if code := zk.CodeOf(err); err == nil {
				continue
			} else if code != zk.ErrNoAuth && code != zk.ErrNoNode {
				return err
			}
		}
		for i, path := range some {
			if err := t.skipNumbers(ctx, path, missing[i]); errors.Is(err, zk.ErrNoAuth) {
				t.Report.Notef("sequential znodes below %s begin anew: nobody here may create any", path)
			} else if err != nil {
				return err
			}
		}
	}
	return nil
}

// skipOps returns operations that create and delete a child so many times.
func skipOps(path string, children int64) (ops []wire.Op) {
	child := strings.TrimSuffix(path, "/") + "/zkctl-" + tree.UUID()
	for range children {
		ops = append(ops, wire.OpCreate(child, nil, zk.Persistent), wire.OpDelete(child, zk.AnyVersion))
	}
	return ops
}

// skipNumbers skips so many sequence numbers below path, in batches.
func (t Target) skipNumbers(ctx context.Context, path string, children int64) error {
	defer t.Report.Progress("")
	for children > 0 {
		n := min(children, tree.TxnBatch/2)
		if err := t.C.WithTimeout(ctx, func(ctx context.Context) error {
			_, err := t.C.Txn(ctx, skipOps(path, n)...)
			return err
		}); err != nil {
			return err
		}
		children -= n
		t.Report.Progress(fmt.Sprintf("%s: %d numbers to pass over", path, children))
	}
	return nil
}

// PlanRestore plans to put back the records, which are at root and below. If to
// is not empty, it takes the place of root in their paths.
func (t Target) PlanRestore(ctx context.Context, list []*Record, root, to string, prune bool) (*Plan, error) {
	place := samePath
	if to != "" {
		place = func(path string) string {
			if path = strings.TrimPrefix(strings.TrimPrefix(path, strings.TrimSuffix(root, "/")), "/"); path == "" {
				return to
			}
			return strings.TrimSuffix(to, "/") + "/" + path
		}
	}
	return t.plan(ctx, place(root), list, place, prune)
}
