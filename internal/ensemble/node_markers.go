// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// markers are the facts that decide whether a member may serve, but that are
// not part of the replicated log. They are stored on disk, because the member
// must not forget them when it restarts (D18).
type markers struct {
	met *marker // members of an ensemble that this member met while it had no log

	unproven *marker // like met, but they might be of another ensemble (see discovery_met.go)

	join *marker // the progress of this member's join (see bootstrapper_vote.go)

	copying *marker // set while this member knows its ensemble's ID, but has never caught up; holds that ID

	// unfinished holds the generation of a recovery that this member has not
	// yet seen succeed, followed by the IDs of the members before that
	// recovery.
	unfinished *marker

	superseded *marker // the newest generation whose recovery excluded this member

	leftOut *marker // the addresses of the members that recoveries have excluded

	outnumbered *marker // why this member's ensemble gives way to a larger one after a split brain
}

func newMarkers(n *node) markers {
	named := func(name string) *marker { return &marker{node: n, name: name, changing: newDiskLock()} }
	return markers{
		met:         named("met"),
		unproven:    named("unproven"),
		join:        named("join"),
		copying:     named("copying"),
		unfinished:  named("unfinished"),
		superseded:  named("superseded"),
		leftOut:     named("left-out"),
		outnumbered: named("outnumbered"),
	}
}

func (all markers) aboutLog() []*marker {
	return []*marker{all.join, all.copying, all.unfinished, all.superseded, all.leftOut, all.outnumbered}
}

// loadMarkers reads the markers from the store. It must run before calls from
// other members can arrive.
func (n *node) loadMarkers() error {
	for _, x := range append([]*marker{n.markers.met, n.markers.unproven}, n.markers.aboutLog()...) {
		stored, err := n.store.Marker(x.name)
		if err != nil {
			err = fmt.Errorf("reading %q: %w", x.name, err)
			return &zkerr.Error{Op: "open", Path: n.cfg.Dir, Code: state.ErrDataInconsistency, Err: err}
		}
		x.values.Store(&stored)
	}
	return nil
}

// forgetLog clears the markers that describe this member's log. It is called
// when the member starts with an empty store. Markers of an earlier log can
// still exist then, for example if the data directory was only partly emptied.
//
// Comparing storage IDs would not reliably show that the log is gone, because
// the ID can change while the log remains. With Discover, a log that has only
// its first entry gets a new storage ID at each start.
func (all markers) forgetLog() {
	for _, x := range all.aboutLog() {
		x.update(func([]string) []string { return nil })
	}
}

// marker is a named list of strings that is kept in the store, outside the log.
//
// Invariant: get returns only values that are already on disk, except after a
// call of impose.
type marker struct {
	node *node
	name string

	changing diskLock
	values   atomic.Pointer[[]string]
}

// get returns the marker's list without blocking. The caller must not modify
// the list.
func (x *marker) get() []string {
	if values := x.values.Load(); values != nil {
		return *values
	}
	return nil
}

// update modifies the marker's list of values. It calls the given function with
// a copy of the list, stores the list that the function returns, and reports
// whether the two lists differ. If storing fails, update stops the member and
// returns false.
func (x *marker) update(change func([]string) []string) (changed bool) {
	x.changing.lock()
	defer x.changing.unlock()
	values := change(slices.Clone(x.get()))
	if slices.Equal(values, x.get()) {
		return false
	}
	if !x.store(values) {
		return false
	}
	x.values.Store(&values)
	return true
}

// impose is like update, but the change takes effect immediately, and is stored
// in the background. It is for callers that must not wait for the disk. For
// example, a marker that stops this member from serving must take effect while
// the disk is stalled, because a leader can keep renewing leases in that time.
func (x *marker) impose(change func([]string) []string) (changed bool) {
	for !changed {
		old := x.values.Load()
		values := change(slices.Clone(x.get()))
		if slices.Equal(values, x.get()) {
			return false
		}
		changed = x.values.CompareAndSwap(old, &values)
	}
	x.node.life.Spawn(x.flush)
	return true
}

// flush blocks until the list that impose has set is on disk.
func (x *marker) flush() {
	x.changing.lock()
	defer x.changing.unlock()
	x.store(x.get())
}

func (x *marker) store(values []string) (ok bool) {
	err := x.node.store.SetMarker(x.name, values)
	if err != nil {
		err = fmt.Errorf("writing %q: %w", x.name, err)
		x.node.life.fail(&zkerr.Error{Op: "store", Code: state.ErrSystem, Err: err})
	}
	return err == nil
}

// diskLock is a mutex that may be held during a write to the store. A
// sync.Mutex would not work in simulations: simulated time does not advance
// while a goroutine waits for a sync.Mutex, so a slow write would never finish.
type diskLock chan struct{}

func newDiskLock() diskLock { return make(diskLock, 1) }

func (l diskLock) lock()   { l <- struct{}{} }
func (l diskLock) unlock() { <-l }

// union returns the strings of all lists, sorted and without duplicates.
func union(lists ...[]string) []string {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return slices.Compact(all)
}

// without returns a copy of ids from which the elements of some have been
// removed.
func without(ids, some []string) []string {
	some = union(some)
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return inSorted(some, id) })
}

func inSorted(ids []string, id string) bool {
	_, found := slices.BinarySearch(ids, id)
	return found
}
