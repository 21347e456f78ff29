// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// markers are the facts outside the log that decide whether a member may serve. A
// restart must not make it forget them (D18).
type markers struct {
	met *marker // members of an ensemble that it has met while it had no log

	unproven *marker // such members that may be strangers: see discovery_met.go

	join *marker // how far its join has come: see bootstrapper_vote.go

	unfinished *marker // the generation of a recovery that it has not seen succeed, and the members before it

	superseded *marker // the newest generation that has left it behind

	leftOut *marker // addresses of the members that recoveries have left out

	outnumbered *marker // why its ensemble yields to a larger one
}

func newMarkers(n *node) markers {
	named := func(name string) *marker { return &marker{node: n, name: name, changing: newDiskLock()} }
	return markers{
		met:         named("met"),
		unproven:    named("unproven"),
		join:        named("join"),
		unfinished:  named("unfinished"),
		superseded:  named("superseded"),
		leftOut:     named("left-out"),
		outnumbered: named("outnumbered"),
	}
}

func (all markers) aboutLog() []*marker {
	return []*marker{all.join, all.unfinished, all.superseded, all.leftOut, all.outnumbered}
}

// loadMarkers reads the markers from the store. Call it before other members can call.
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

// forgetLog drops the markers about a log that is gone, as in a directory that
// was only partly emptied. A change of the storage id would not show that: with
// Discover, a log of only a first entry gets a new one at each start.
func (all markers) forgetLog() {
	for _, x := range all.aboutLog() {
		x.update(func([]string) []string { return nil })
	}
}

// marker is a list of strings in the store.
//
// Invariant: get returns only what is on disk, unless it was imposed.
type marker struct {
	node *node
	name string

	changing diskLock
	values   atomic.Pointer[[]string]
}

// get never blocks. The caller must not change the list.
func (x *marker) get() []string {
	if values := x.values.Load(); values != nil {
		return *values
	}
	return nil
}

// update replaces the list by what change makes of a copy, and reports whether that
// differs. If the store fails, it stops the member and returns false.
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

// impose is update for a marker that stops this member from serving. A leader needs no disk
// to renew leases, so the change takes effect at once, and is stored in the background.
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

// flush returns once the disk has what was imposed.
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

// diskLock is a mutex that may be held during a write to the store. Simulated time
// stands still while a goroutine waits for a sync.Mutex, so a slow write would never end.
type diskLock chan struct{}

func newDiskLock() diskLock { return make(diskLock, 1) }

func (l diskLock) lock()   { l <- struct{}{} }
func (l diskLock) unlock() { <-l }

// union returns the strings of all lists, sorted, and each once.
func union(lists ...[]string) []string {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return slices.Compact(all)
}

// without returns a copy of ids that has none of some.
func without(ids, some []string) []string {
	some = union(some)
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return inSorted(some, id) })
}

func inSorted(ids []string, id string) bool {
	_, found := slices.BinarySearch(ids, id)
	return found
}
