// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
	"github.com/zk/zk/wire"
)

// linger is how long the follower collects changes, to copy them in one batch.
const linger = 50 * time.Millisecond

// SweepBatch is how many znodes the follower compares at a time after it has
// missed events. New changes are copied between two batches, and so do not wait
// for the whole sweep.
const SweepBatch = 2000

// follow copies changes until ctx is canceled, and then all writes that the
// source had acknowledged by that time.
func (m *Migration) follow(ctx context.Context, f *follower) error {
	for failing := (time.Time{}); ; {
		pause, ended := linger, ctx.Err() != nil
		if ended {
			m.OnInterrupt() // a second interrupt ends the command at once
		}
		err := f.copyChanges(context.WithoutCancel(ctx), ended)
		switch code := zk.CodeOf(err); {
		case err == nil && ended:
			return nil
		case err == nil:
			failing = time.Time{}
		case slices.Contains([]zk.Code{zk.ErrNoNode, zk.ErrNodeExists, zk.ErrNotEmpty}, code):
			// The destination reaps containers and TTL znodes by itself.
			if failing.IsZero() {
				failing = time.Now()
			}
			if time.Since(failing) > m.to.RequestTimeout {
				return err
			}
		case slices.Contains([]zk.Code{zk.ErrUnavailable, zk.ErrTimeout, zk.ErrSessionExpired}, code) && !ended:
			// An outage may be long, so there is no deadline.
			pause = time.Second
			if failing.IsZero() {
				failing = time.Now()
				m.Report.Notef("%v; trying again", err)
			}
		default:
			return err
		}
		interrupt := ctx.Done()
		if ended {
			interrupt = nil
		}
		select {
		case <-time.After(pause):
		case <-interrupt:
		}
	}
}

// follower tracks what has changed at the source and is not yet copied.
type follower struct {
	m         *Migration
	w         *wire.Watch     // nil if its session is over
	dirty     map[string]bool // the changed paths that are not copied yet
	unchecked []string        // what the sweep has yet to compare
	missed    bool            // events were lost: unchecked must be listed again
}

// noteLoss schedules a sweep if why is not nil. It returns why only if the
// session has expired, since the watch must then be set again.
func (f *follower) noteLoss(why error) error {
	if why == nil {
		return nil
	}
	f.missed = true
	if f.m.from.Err() == nil {
		return nil
	}
	f.w = nil
	return why
}

// copyChanges copies the changed znodes, and one batch of the sweep. With all
// it first syncs with the source's leader, and finishes the sweep.
func (f *follower) copyChanges(ctx context.Context, all bool) error {
	m := f.m
	if f.w == nil || m.to.Err() != nil {
		if err := m.connect(ctx); err != nil {
			return err
		}
	}
	if f.w == nil {
		w, err := m.from.Watch(ctx, m.Root, zk.WatchSubtree)
		if err != nil {
			return err
		}
		f.w, f.missed = w, true
	}
	if all {
		if err := m.from.WithTimeout(ctx, m.from.Sync); err != nil {
			return fmt.Errorf("--from: %w", err)
		}
	}
	if err := f.noteLoss(collectEvents(f.w.Events(), f.dirty, nil)); err != nil {
		return fmt.Errorf("--from: %w", err)
	}
	if f.missed {
		left, err := m.listCandidates(ctx)
		if err != nil {
			return err
		}
		f.unchecked, f.missed = left, false
	}
	for {
		n := min(len(f.unchecked), SweepBatch)
		if !all {
			n = m.Limiter.Allowance(linger, n)
		}
		for _, path := range f.unchecked[:n] {
			f.dirty[path] = true
		}
		f.unchecked = f.unchecked[n:]
		if err := m.catchUp(ctx, f.dirty); err != nil {
			return err
		}
		clear(f.dirty)
		if !all || len(f.unchecked) == 0 {
			return nil
		}
	}
}

// listCandidates lists the paths that a sweep compares. Those that the source
// has deleted come first, children before parents, so that each deletion
// succeeds.
func (m *Migration) listCandidates(ctx context.Context) ([]string, error) {
	paths, err := m.from.ListUserZnodes(ctx, m.Root, nil, m.Report.Progress)
	if err != nil && !errors.Is(err, zk.ErrNoNode) {
		return nil, fmt.Errorf("--from: %w", err)
	}
	gone := maps.Clone(m.known)
	for _, path := range paths {
		delete(gone, path)
	}
	deleted := slices.SortedFunc(maps.Keys(gone), func(a, b string) int { return zkpath.Compare(b, a) })
	return append(deleted, paths...), nil
}

// catchUp makes the given paths at the destination equal to the source.
func (m *Migration) catchUp(ctx context.Context, dirty map[string]bool) error {
	if len(dirty) == 0 {
		return nil
	}
	p := &Dump{report: m.Report, c: m.from, znodes: map[string]*Record{}, acls: m.acls}
	paths := slices.Collect(maps.Keys(dirty))
	// A parent's sequence counter moves with its children.
	withParents := maps.Clone(dirty)
	for _, path := range paths {
		if path != m.Root {
			withParents[zkpath.Parent(path)] = true
		}
	}
	if err := p.read(ctx, slices.Collect(maps.Keys(withParents))); err != nil {
		return fmt.Errorf("--from: %w", err)
	}
	todo, err := m.planRecords(ctx, p.sorted())
	if err != nil {
		return err
	}
	gone := slices.DeleteFunc(paths, func(path string) bool { return p.znodes[path] != nil })
	if err := m.target().planDeletes(ctx, todo, gone); err != nil {
		return err
	}
	for path := range dirty {
		if p.znodes[path] != nil {
			m.known[path] = true
		} else {
			delete(m.known, path)
		}
	}
	return m.target().Apply(ctx, todo)
}
