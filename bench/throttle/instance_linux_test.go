// SPDX-License-Identifier: Apache-2.0

package throttle

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes"
)

var instanceCommand = testproc.Role("instance", instance.run)

type job struct {
	Wait, CPU     time.Duration
	Helpers       int  // more goroutines that compute as much
	Parent, Child bool // a parent enqueues a child, and waits until one has run
}

// instance is a voter that holds a lock, writes once a second, and works on its own queues.
type instance struct {
	ID, Dir, Load string
	Peers         []zk.Peer
	Host          []int
}

// report has an instance's figures by their unit.
type report struct{ Counts, Worst map[string]float64 }

// run works from one line of input to the next, and prints a report.
func (in instance) run() error {
	ctx, all := context.Background(), loads()
	l := all[slices.IndexFunc(all, func(l load) bool { return l.Name == in.Load })]
	m, err := zk.Open(ctx, zk.Config{ID: in.ID, Dir: in.Dir, Peers: in.Peers, SessionTimeout: l.Session})
	if err != nil {
		return err
	}
	held, err := recipes.NewLock(m, "/held/"+in.ID).Acquire(ctx)
	if err != nil {
		return err
	}
	var queues []*recipes.Queue[job]
	for i, jobs := range l.Queues {
		q := recipes.NewQueue[job](m, fmt.Sprint("/jobs/", in.ID, "-", i))
		for batch := range slices.Chunk(jobs, 200) {
			if err := q.PutAll(ctx, batch...); err != nil {
				return err
			}
		}
		queues = append(queues, q)
	}
	fmt.Println("ready")
	fmt.Scanln()
	occupy(ctx, in.Host)
	time.Sleep(time.Second)
	s := &service{began: time.Now(), children: make(chan struct{}, l.Workers)}
	s.report = report{map[string]float64{}, map[string]float64{}}
	retry := recipes.Retry[job]{Timeout: l.Timeout, Failed: recipes.NewQueue[job](m, "/failed")}
	for _, q := range queues {
		go q.Work(ctx, l.Workers, retry, func(ctx context.Context, m *recipes.Message[job]) error {
			err := s.do(ctx, q, m.Value)
			s.count(m, err)
			return err
		})
	}
	go s.keepWriting(ctx, m)
	fmt.Scanln()
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-held.Lost():
		s.report.Counts["locks-lost"]++
	default:
	}
	if len(s.writes) > 0 {
		slices.Sort(s.writes)
		s.report.Worst["ms/write"] = float64(s.writes[len(s.writes)/2].Milliseconds())
	}
	defer fmt.Scanln() // The others may still need this member.
	return json.NewEncoder(os.Stdout).Encode(s.report)
}

type service struct {
	began    time.Time
	children chan struct{}

	mu        sync.Mutex // guards the fields below
	report    report
	computing float64
	writes    []time.Duration
}

func (s *service) do(ctx context.Context, q *recipes.Queue[job], j job) error {
	switch {
	case j.Parent:
		if err := q.Put(ctx, job{Child: true}); err != nil {
			return err
		}
		<-s.children
	case j.Child:
		s.children <- struct{}{}
	case j.Wait > 0:
		wait.Sleep(ctx, j.Wait)
	default:
		s.addComputing(1)
		defer s.addComputing(-1)
		var helpers sync.WaitGroup
		for range j.Helpers {
			helpers.Go(func() { compute(ctx, j.CPU) })
		}
		compute(ctx, j.CPU)
		helpers.Wait()
	}
	return ctx.Err()
}

func (s *service) addComputing(n float64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.computing += n
	s.report.Worst["at-once"] = max(s.report.Worst["at-once"], s.computing)
}

func (s *service) count(m *recipes.Message[job], err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch counts := s.report.Counts; {
	case errors.Is(err, context.DeadlineExceeded):
		counts["timed-out"]++
	case err != nil:
		counts["interrupted"]++
	case m.Value.Parent:
		counts["parents"]++
		s.report.Worst["s-to-last-parent"] = time.Since(s.began).Seconds()
	case m.Value.Wait > 0:
		counts["waited"]++
	case m.Value.CPU > 0:
		counts["computed"]++
	}
}

func (s *service) keepWriting(ctx context.Context, m *zk.Member) {
	for wait.Sleep(ctx, time.Second) {
		began := time.Now()
		session, err := m.Session(ctx)
		if err == nil {
			_, err = session.Set(ctx, "/", nil, zk.AnyVersion)
		}
		if err == nil {
			s.mu.Lock()
			s.writes = append(s.writes, time.Since(began))
			s.mu.Unlock()
		}
	}
}

// occupy starts the host's goroutines. Each count says how many compute for three seconds.
func occupy(ctx context.Context, counts []int) {
	const phase = 3 * time.Second
	began := time.Now()
	for i := range slices.Max(counts) {
		go func() {
			for {
				if passed := time.Since(began); i < counts[int(passed/phase)%len(counts)] {
					compute(ctx, 10*time.Millisecond)
				} else {
					time.Sleep(phase - passed%phase)
				}
			}
		}()
	}
}

// compute keeps one of Go's processors for d, but leaves the machine's cores free. So each
// process behaves as if it had its own cores.
func compute(ctx context.Context, d time.Duration) {
	for d > 0 && ctx.Err() == nil {
		nap, left := syscall.Timespec{Nsec: 10e6}, syscall.Timespec{}
		syscall.RawSyscall(syscall.SYS_NANOSLEEP, uintptr(unsafe.Pointer(&nap)), uintptr(unsafe.Pointer(&left)), 0)
		d -= time.Duration(nap.Nsec - left.Nsec)
	}
}
