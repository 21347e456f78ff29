// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// directorySize keeps a list of children below the limit of a ZooKeeper client.
const directorySize = 10_000

// root is the path of the job's tree. Jobs share a tree if they need the same size.
func (j job) root() string { return fmt.Sprintf("/%dx%d", j.Znodes, j.Bytes) }

// directory is the parent of the ith znode.
func (j job) directory(i int) string { return fmt.Sprint(j.root(), "/d", i/directorySize) }

func (j job) paths() (paths []string) {
	for i := range j.Znodes {
		paths = append(paths, fmt.Sprintf("%s/node-%010d", j.directory(i), i))
	}
	return paths
}

// value returns a value that begins with head. A znode's begins with its path, so that a reader can check it.
func (j job) value(head string) []byte {
	value := make([]byte, j.Bytes)
	copy(value, head)
	return value
}

// checkValue compares only the size and the head, because more would slow down the readers.
func checkValue[V string | []byte](got V, size int, head string) error {
	if len(got) != size || string(got[:len(head)]) != head {
		return fmt.Errorf("got %d bytes that begin with %.40q, want %d and %q", len(got), got, size, head)
	}
	return nil
}

// readers is callers for the jobs that have a tree.
func (j job) readers(ctx context.Context, p place) (do []func() error, sessions []session, _ error) {
	for range min(j.Callers, 10) { // additional callers share sessions, as they do in a program
		s, err := p.connect(ctx, j.Addr)
		if err != nil {
			return nil, nil, err
		}
		sessions = append(sessions, s)
	}
	call := j.list
	if j.Op == "mix" {
		call = j.mix()
	}
	for i := range j.Callers {
		s := sessions[i%len(sessions)].(localReader)
		do = append(do, func() error { return call(s) })
	}
	return do, sessions, nil
}

// mix returns a function that reads or writes a znode at random.
func (j job) mix() func(localReader) error {
	paths := j.paths()
	return func(s localReader) error {
		path := paths[rand.N(len(paths))]
		if rand.N(100) >= j.Reads {
			return s.set(path, j.value(path))
		}
		value, err := s.get(path)
		if err != nil {
			return err
		}
		return checkValue(value, j.Bytes, path)
	}
}

func (j job) list(s localReader) error {
	n, err := s.countChildren(j.directory(0))
	if err == nil && n != j.Znodes {
		return fmt.Errorf("got %d children, want %d", n, j.Znodes)
	}
	return err
}

// serveAlone is serve for the jobs that one process does once. It prints "ready", starts at the next line of input, and
// prints the time that the job has measured.
func (j job) serveAlone(p place, lines *bufio.Scanner) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	opened, err := p.connect(ctx, j.Addr)
	if err != nil {
		return err
	}
	s, all := opened.(localReader), &watchers{}
	if j.Op == "watch" {
		if all, err = j.openWatchers(ctx, p); err != nil {
			return err
		}
	}
	fmt.Println("ready")
	lines.Scan()
	var took time.Duration
	switch j.Op {
	case "fill":
		err = j.fill(s)
	case "load":
		took, err = j.load(s)
	case "watch":
		took, err = j.notify(s, all)
	}
	if err != nil {
		return err
	}
	cancel()
	all.close() // before the next system has its turn
	s.close()
	fmt.Println(int64(took))
	return nil
}

// fill creates the tree, unless an earlier job has.
func (j job) fill(s localReader) error {
	if _, err := s.get(j.root()); err == nil {
		return nil
	}
	parents := []string{j.root()}
	for i := 0; i < j.Znodes; i += directorySize {
		parents = append(parents, j.directory(i))
	}
	if err := s.createAll(parents, func(string) []byte { return nil }); err != nil {
		return err
	}
	batches := slices.Collect(slices.Chunk(j.paths(), min(100, 512<<10/j.Bytes))) // within each system's limits
	return forEach(len(batches), 4, func(i int) error { return s.createAll(batches[i], j.value) })
}

// load returns how long it takes to copy the tree. It checks the copy afterwards.
func (j job) load(s localReader) (time.Duration, error) {
	began := time.Now()
	cached, err := s.load(j.root())
	took := time.Since(began)
	if err != nil {
		return 0, err
	}
	for _, path := range j.paths() {
		if err := checkValue(cached(path), j.Bytes, path); err != nil {
			return 0, err
		}
	}
	return took, nil
}

// watchers are sessions that watch the first znode of a tree.
type watchers struct {
	sessions []session
	values   chan string
	ended    chan error
}

// openWatchers returns once each of the job's callers has a session, a watch and a first value.
func (j job) openWatchers(ctx context.Context, p place) (*watchers, error) {
	if _, ok := p.(clients); ok {
		p = clients{buffer: 4 * j.Bytes} // the default would take gigabytes
	}
	path := j.paths()[0]
	w := &watchers{make([]session, j.Callers), make(chan string, j.Callers), make(chan error, j.Callers)}
	got := func(value string) {
		select {
		case w.values <- value:
		case <-ctx.Done():
		}
	}
	return w, forEach(j.Callers, 32, func(i int) (err error) {
		if w.sessions[i], err = p.connect(ctx, j.Addr); err != nil {
			return err
		}
		go func() { w.ended <- w.sessions[i].(localReader).watch(path, got) }()
		return w.await(1, j.Bytes, path)
	})
}

// await checks the next n values that the watchers get.
func (w *watchers) await(n, size int, head string) error {
	for range n {
		select {
		case value := <-w.values:
			if err := checkValue(value, size, head); err != nil {
				return err
			}
		case err := <-w.ended:
			return fmt.Errorf("a watch has ended: %w", err)
		}
	}
	return nil
}

func (w *watchers) close() {
	forEach(len(w.sessions), 64, func(i int) error {
		w.sessions[i].close()
		return nil
	})
}

// watchedWrites is how many writes a round of watchers has.
const watchedWrites = 9

// notify returns the median time from the start of a write until the last watcher has its value.
func (j job) notify(s localReader, all *watchers) (time.Duration, error) {
	path, took := j.paths()[0], make([]time.Duration, watchedWrites)
	for i := range took {
		began := time.Now()
		head := fmt.Sprint(path, " ", began.UnixNano())
		if err := s.set(path, j.value(head)); err != nil {
			return 0, err
		}
		if err := all.await(j.Callers, j.Bytes, head); err != nil {
			return 0, err
		}
		took[i] = time.Since(began)
	}
	slices.Sort(took)
	return took[len(took)/2], nil
}
