// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// ResultsPath is the parent znode of the results. Each child holds one Result
// as JSON.
const ResultsPath = "/count/results"

// Result holds a worker's counts for one file.
type Result struct {
	File string
	Counts
	By         string // the ID of the process that counted the file
	Deliveries int    // how many times the job was delivered, including the successful run
}

// Observe starts goroutines that report m's role and the progress of the work
// to the director, and that carry out the director's orders. It returns
// immediately, and the goroutines run until ctx is done.
func (p *Process) Observe(ctx context.Context, m *zk.Member) {
	for _, task := range []func(context.Context, *zk.Member) error{p.reportRoles, p.reportProgress, p.obey} {
		p.observers.Go(func() {
			if err := task(ctx, m); err != nil && ctx.Err() == nil && m.Err() == nil {
				p.out.notify(notice{What: isError, Text: err.Error()})
			}
		})
	}
}

func (p *Process) reportRoles(ctx context.Context, m *zk.Member) error {
	for info, err := range m.Roles(ctx) {
		if err != nil {
			return err
		}
		p.out.notify(notice{What: isRole, Role: info.Role.String(), Term: info.Term})
	}
	return nil
}

// reportProgress regularly sends the director the number of results, until
// every file has a result.
func (p *Process) reportProgress(ctx context.Context, m *zk.Member) error {
	return recipes.Again(ctx, func(ctx context.Context) error {
		s, err := m.Session(ctx)
		if err != nil {
			return err
		}
		for tick := time.Tick(20 * time.Millisecond); ; <-tick {
			stat, _, err := s.Exists(ctx, ResultsPath)
			if err != nil {
				return err
			}
			p.out.notify(notice{What: isProgress, Results: stat.NumChildren, Counted: int(p.counted.Load())})
			if stat.NumChildren >= len(p.Files) || ctx.Err() != nil {
				return nil
			}
		}
	})
}

// obey carries out the orders that the director sends after the initial doOpen.
func (p *Process) obey(ctx context.Context, m *zk.Member) error {
	probing, rest := context.WithCancel(ctx)
	defer rest()
	for {
		select {
		case o := <-p.orders:
			switch o.Do {
			case doProbe:
				p.observers.Go(func() { p.probe(probing, m) })
			case doRest:
				rest()
			case doDump:
				return p.dump(ctx, m)
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// probe lets the director measure how soon writes succeed again after the
// leader is killed. It starts a small write every few milliseconds, even if
// earlier writes have not returned, and reports each write that is
// acknowledged.
func (p *Process) probe(ctx context.Context, m *zk.Member) {
	const atOnce = 500
	slots := make(chan struct{}, atOnce)
	var wg sync.WaitGroup
	defer wg.Wait()
	for tick := time.Tick(5 * time.Millisecond); ctx.Err() == nil; <-tick {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			began := time.Now()
			s, err := m.Session(ctx)
			if err != nil {
				return
			}
			if _, err := s.Set(ctx, ResultsPath, nil, zk.AnyVersion); err == nil {
				p.out.notify(notice{What: isWrite, Began: began.UnixNano(), Acked: time.Now().UnixNano()})
			}
		})
	}
}

// dump sends the director all results.
func (p *Process) dump(ctx context.Context, m *zk.Member) error {
	s, err := m.Session(ctx)
	if err != nil {
		return err
	}
	if err := s.Sync(ctx); err != nil { // include any duplicate that another process has just stored
		return err
	}
	for z, err := range s.Walk(ctx, ResultsPath) {
		if err != nil {
			return err
		}
		if z.Path == ResultsPath {
			continue
		}
		var r Result
		if err := json.Unmarshal([]byte(z.Data), &r); err != nil {
			return err
		}
		p.out.notify(notice{What: isResult, Result: &r})
	}
	p.out.notify(notice{What: isEnd})
	return nil
}
