// SPDX-License-Identifier: Apache-2.0

package zktest

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/hashicorp/raft"
	"github.com/zk/zk"
)

// TestStorage checks that custom stores meet the requirements of [zk.Storage].
// It returns an error that names the first requirement that is not met. Fields
// of the Storage that are nil are not checked. Run it with the race detector.
//
// TestStorage calls your open function to get the stores, which must be empty
// on the first call. open also returns closeAll, a function that closes the
// stores, which may be nil. After each change to the stores, TestStorage
// simulates a restart by closing them and calling open again. It leaves its
// test data in the stores when it returns.
//
// TestStorage cannot tell whether a write would survive a power loss.
func TestStorage(open func() (stores zk.Storage, closeAll func() error, err error)) error {
	c := &storageCheck{open: open, values: map[string][]byte{}}
	if err := errors.Join(c.run(), c.close()); err != nil {
		return fmt.Errorf("zktest: %w", err)
	}
	return nil
}

// storageCheck holds the stores under test, and the data that they are expected
// to contain.
type storageCheck struct {
	zk.Storage
	open     func() (zk.Storage, func() error, error)
	closeAll func() error

	entries   []*raft.Log
	deleted   []uint64 // the first and last index that the latest change deleted
	values    map[string][]byte
	snapshots []uint64 // the indexes of the complete snapshots, newest first
}

// storageDemand is one requirement on a store. To check it, the test calls the
// change function, and compares the store's content with the expected content.
// It then reopens the store and compares the content again.
type storageDemand struct {
	text   string
	change func() error
}

// beyond32 is a value that does not fit into 32 bits. Terms are this large
// after a lost quorum has been recovered, and indexes are this large in a
// long-lived ensemble.
const beyond32 = 1 << 40

func (c *storageCheck) run() error {
	if err := c.reopen(); err != nil {
		return err
	}
	if c.Log == nil && c.Stable == nil && c.Snapshots == nil {
		return errors.New("the Storage has no store to check")
	}
	nothing := func() error { return nil }
	var err error
	if c.Log != nil {
		err = c.meet("Log", c.verifyLog, []storageDemand{
			{"begin empty", nothing},
			{"keep Index, Term, Type, Data and Extensions", func() error { return c.append(1, 300, 1, 256) }},
			{"allow GetLog during a write", c.readWhileAppending},
			{"delete its oldest entries", func() error { return c.delete(1, 200) }},
			{"delete its newest entries", func() error { return c.delete(251, 310) }},
			{"replace deleted entries", func() error { return c.append(251, 260, 2, 0) }},
			{"keep large entries", func() error { return c.append(261, 261, 2, 2<<20) }},
			{"delete all entries", func() error { return c.delete(201, 261) }},
			{"begin again at any index and term", func() error { return c.append(beyond32, beyond32+1, beyond32, 1) }},
		})
	}
	if c.Stable != nil && err == nil {
		err = c.meet("Stable", c.verifyValues, []storageDemand{
			{`return an empty value or the error "not found" for a missing key`, c.getMissing},
			{"keep binary values", func() error { return cmp.Or(c.set("CurrentTerm", 13), c.set("Identity", 4096)) }},
			{"replace a value", func() error { return c.set("Identity", 70) }},
		})
	}
	if c.Snapshots != nil && err == nil {
		err = c.meet("Snapshots", c.verifySnapshots, []storageDemand{
			{"begin empty", nothing},
			{"keep a snapshot once its sink is closed", func() error { return c.snapshot(9, true) }},
			{"drop a snapshot whose sink is canceled", func() error { return c.snapshot(10, false) }},
			{"keep the two newest, and list the newest first", func() error { return c.snapshot(100, true) }},
			{"order snapshots by index, not by time", func() error { return c.snapshot(20, true) }},
		})
	}
	return err
}

func (c *storageCheck) meet(field string, verify func() error, demands []storageDemand) error {
	for _, d := range demands {
		if err := cmp.Or(d.change(), verify()); err != nil {
			return fmt.Errorf("%s must %s: %w", field, d.text, err)
		}
		if err := c.reopen(); err != nil {
			return err
		}
		if err := verify(); err != nil {
			return fmt.Errorf("%s must %s, also over a restart: %w", field, d.text, err)
		}
	}
	return nil
}

func (c *storageCheck) close() error {
	closeAll := c.closeAll
	c.closeAll = nil
	if closeAll == nil {
		return nil
	}
	return closeAll()
}

func (c *storageCheck) reopen() error {
	if err := c.close(); err != nil {
		return fmt.Errorf("closing the stores: %w", err)
	}
	stores, closeAll, err := c.open()
	if err != nil {
		return fmt.Errorf("opening the stores: %w", err)
	}
	c.Storage, c.closeAll = stores, closeAll
	return nil
}

// storedBytes returns test data that depends on seed and cycles through all
// byte values.
func storedBytes(seed uint64, size int) []byte {
	b := make([]byte, size)
	for i := range b {
		b[i] = byte(seed) + byte(i) + byte(i>>8)
	}
	return b
}

func (c *storageCheck) append(from, to, term uint64, size int) error {
	entries := func() (list []*raft.Log) {
		for i := from; i <= to; i++ {
			kind := [...]raft.LogType{raft.LogCommand, raft.LogConfiguration, raft.LogNoop, raft.LogBarrier}[i%4]
			list = append(list, &raft.Log{
				Index: i, Term: term, Type: kind, Data: storedBytes(i, size), Extensions: storedBytes(i+term, 20),
			})
		}
		return list
	}
	given, want := entries(), entries()
	c.entries, c.deleted = append(c.entries, want...), nil
	if err := c.Log.StoreLogs(given); err != nil {
		return err
	}
	if !slices.EqualFunc(given, want, func(a, b *raft.Log) bool { return bytes.Equal(a.Data, b.Data) }) {
		return errors.New("the bytes that StoreLogs was given have changed")
	}
	return nil
}

func (c *storageCheck) readWhileAppending() (err error) {
	old, read := c.entries, make(chan error)
	go func() { read <- c.verifyEntries(old) }()
	defer func() { err = cmp.Or(err, <-read) }()
	for i := uint64(301); i <= 310 && err == nil; i++ {
		err = c.append(i, i, 1, 256)
	}
	return err
}

func (c *storageCheck) delete(from, to uint64) error {
	c.entries = slices.DeleteFunc(c.entries, func(l *raft.Log) bool { return from <= l.Index && l.Index <= to })
	c.deleted = []uint64{from, to}
	return c.Log.DeleteRange(from, to)
}

func (c *storageCheck) verifyLog() error {
	var wantFirst, wantLast uint64
	if n := len(c.entries); n > 0 {
		wantFirst, wantLast = c.entries[0].Index, c.entries[n-1].Index
	}
	if first, err := c.Log.FirstIndex(); err != nil || first != wantFirst {
		return cmp.Or(err, fmt.Errorf("FirstIndex is %d, want %d", first, wantFirst))
	}
	if last, err := c.Log.LastIndex(); err != nil || last != wantLast {
		return cmp.Or(err, fmt.Errorf("LastIndex is %d, want %d", last, wantLast))
	}
	for _, i := range c.deleted {
		if err := c.Log.GetLog(i, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
			return fmt.Errorf("GetLog of the deleted entry %d returns %v, want raft.ErrLogNotFound", i, err)
		}
	}
	return c.verifyEntries(c.entries)
}

// verifyEntries checks that the log contains the given entries. It reads all of
// them before comparing any, to detect a store that reuses its buffer between
// reads.
func (c *storageCheck) verifyEntries(entries []*raft.Log) error {
	read := make([]raft.Log, len(entries))
	for i, want := range entries {
		if err := c.Log.GetLog(want.Index, &read[i]); err != nil {
			return fmt.Errorf("reading entry %d: %w", want.Index, err)
		}
	}
	for i, want := range entries {
		switch got := read[i]; {
		case got.Index != want.Index || got.Term != want.Term || got.Type != want.Type:
			return fmt.Errorf("got entry %d of term %d and type %v, want %d, %d and %v",
				got.Index, got.Term, got.Type, want.Index, want.Term, want.Type)
		case !bytes.Equal(got.Data, want.Data):
			return fmt.Errorf("entry %d has other Data than was stored", want.Index)
		case !bytes.Equal(got.Extensions, want.Extensions):
			return fmt.Errorf("entry %d has other Extensions than were stored", want.Index)
		}
	}
	return nil
}

func (c *storageCheck) getMissing() error {
	val, err := c.Stable.Get([]byte("Identity"))
	if err != nil && err.Error() != "not found" {
		return err
	}
	if len(val) > 0 {
		return errors.New("a new store returns a value")
	}
	return nil
}

func (c *storageCheck) set(key string, size int) error {
	c.values[key] = storedBytes(uint64(size), size)
	return c.Stable.Set([]byte(key), bytes.Clone(c.values[key]))
}

func (c *storageCheck) verifyValues() error {
	for _, key := range slices.Sorted(maps.Keys(c.values)) {
		if got, err := c.Stable.Get([]byte(key)); err != nil || !bytes.Equal(got, c.values[key]) {
			return cmp.Or(err, fmt.Errorf("the key %q has another value than was set", key))
		}
	}
	return nil
}

func snapshotAt(index uint64) snapshot {
	const size = 100_000
	servers := []raft.Server{{ID: "a", Address: "x"}, {ID: "b", Address: "y", Suffrage: raft.Nonvoter}}
	return snapshot{raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax, Index: index, Term: beyond32, Size: size,
		Configuration: raft.Configuration{Servers: servers}, ConfigurationIndex: index - 1,
	}, storedBytes(index, size)}
}

func (c *storageCheck) snapshot(index uint64, complete bool) error {
	s := snapshotAt(index)
	_, peers := raft.NewInmemTransport("x") // raft's snapshot stores need a transport to encode addresses
	k, err := c.Snapshots.Create(
		s.meta.Version, index, s.meta.Term, s.meta.Configuration, s.meta.ConfigurationIndex, peers)
	if err != nil {
		return err
	}
	for part := range slices.Chunk(s.data, 32<<10) {
		if _, err := k.Write(part); err != nil {
			return errors.Join(err, k.Cancel())
		}
	}
	if err := c.verifySnapshots(); err != nil {
		return errors.Join(fmt.Errorf("while the sink is still open: %w", err), k.Cancel())
	}
	if !complete {
		return k.Cancel()
	}
	c.snapshots = append(c.snapshots, index)
	slices.Sort(c.snapshots)
	slices.Reverse(c.snapshots)
	if err := k.Close(); err != nil {
		return err
	}
	return c.verifySnapshot(k.ID(), s)
}

func (c *storageCheck) verifySnapshots() error {
	list, err := c.Snapshots.List()
	if err != nil {
		return err
	}
	var got []uint64
	for _, m := range list {
		got = append(got, m.Index)
	}
	if want := c.snapshots[:min(max(2, len(got)), len(c.snapshots))]; !slices.Equal(got, want) {
		return fmt.Errorf("the list has the indexes %v, want %v", got, want)
	}
	for _, m := range list {
		want := snapshotAt(m.Index)
		if err := cmp.Or(verifyMeta(*m, want.meta), c.verifySnapshot(m.ID, want)); err != nil {
			return err
		}
	}
	return nil
}

func (c *storageCheck) verifySnapshot(id string, want snapshot) error {
	meta, r, err := c.Snapshots.Open(id)
	if err != nil {
		return fmt.Errorf("opening snapshot %q: %w", id, err)
	}
	data, err := io.ReadAll(r)
	if err == nil && !bytes.Equal(data, want.data) {
		err = fmt.Errorf("snapshot %q has other data than was written", id)
	}
	return cmp.Or(err, r.Close(), verifyMeta(*meta, want.meta))
}

func verifyMeta(got, want raft.SnapshotMeta) error {
	want.ID = got.ID
	if got.Version != want.Version || got.Index != want.Index || got.Term != want.Term || got.Size != want.Size ||
		got.ConfigurationIndex != want.ConfigurationIndex ||
		!slices.Equal(got.Configuration.Servers, want.Configuration.Servers) {
		return fmt.Errorf("got the metadata %+v, want %+v", got, want)
	}
	return nil
}
