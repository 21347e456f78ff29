// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/transport"
)

// instanceDirs are where the instances register, and the data directory of one
// of them if it has a disk.
type instanceDirs struct{ Registry, Data string }

var instanceCommand = testproc.Role("instance", runInstance)

// registry discovers the instances of a service. Each has a file in this
// directory, named after its port.
func registry(dir string) discover.Func {
	return func(context.Context) (addrs []string, err error) {
		files, err := os.ReadDir(dir)
		for _, f := range files {
			addrs = append(addrs, "127.0.0.1:"+f.Name())
		}
		return addrs, err
	}
}

// runInstance is one instance of a service. It prints its address, when it
// began, and when its first write was acknowledged. It shuts down gracefully
// when its input ends.
func runInstance(dirs instanceDirs) error {
	// The clock starts here, because this binary first initializes etcd's packages.
	began := time.Now()
	at, dir := dirs.Registry, dirs.Data
	tr, err := transport.TCP("127.0.0.1:0")
	if err != nil {
		return err
	}
	own := filepath.Join(at, strings.TrimPrefix(tr.Addr(), "127.0.0.1:"))
	if err := os.WriteFile(own, nil, 0o600); err != nil {
		return err
	}
	defer os.Remove(own)
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	m, err := zk.Open(ctx, zk.Config{Dir: dir, Transport: tr, Discover: registry(at), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	s, err := m.Session(ctx)
	if err != nil {
		return err
	}
	if _, err := s.Create(ctx, "/first-", nil, zk.Sequential); err != nil {
		return err
	}
	fmt.Println(tr.Addr(), began.UnixNano(), time.Now().UnixNano())
	<-ctx.Done()
	grace, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return m.Shutdown(grace)
}

// service runs each of its instances in a separate process.
type service struct {
	b    *testing.B
	at   string // where they register
	disk bool
	all  []*started
}

type started struct {
	*testproc.Process
	addr           string
	began, written int64 // Unix nanoseconds
}

// newService starts instances at the same time, and returns when all have
// written. first is the time to the first write.
func newService(b *testing.B, instances int, disk bool) (s *service, first time.Duration) {
	b.Helper()
	s = &service{b: b, at: b.TempDir(), disk: disk}
	for range instances {
		s.start()
	}
	var began, written []int64
	for _, p := range s.all {
		s.awaitWrite(p)
		began, written = append(began, p.began), append(written, p.written)
	}
	return s, time.Duration(slices.Min(written) - slices.Min(began))
}

func (s *service) start() *started {
	s.b.Helper()
	dirs := instanceDirs{Registry: s.at}
	if s.disk {
		dirs.Data = s.b.TempDir()
	}
	p := &started{Process: testproc.Start(s.b, instanceCommand(dirs))}
	s.all = append(s.all, p)
	return p
}

// awaitWrite waits for the first write of an instance.
func (s *service) awaitWrite(p *started) {
	s.b.Helper()
	if _, err := fmt.Sscan(p.Line(s.b), &p.addr, &p.began, &p.written); err != nil {
		s.b.Fatal(err)
	}
}

func (s *service) kill() {
	for _, p := range s.all {
		p.Kill()
	}
}

// watch opens an observer in this process.
func (s *service) watch() *zk.Member {
	s.b.Helper()
	m, err := zk.Open(s.b.Context(), zk.Config{Addr: "127.0.0.1:0", NonVoter: true, Discover: registry(s.at), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		s.b.Fatal(err)
	}
	return m
}

// BenchmarkForming measures how an ensemble of processes bootstraps, heals and
// is replaced. All of them have the same configuration, and discover each
// other.
func BenchmarkForming(b *testing.B) {
	// From the start of three instances with disks to the first acknowledged
	// write.
	b.Run("three start", func(b *testing.B) {
		var took []time.Duration
		for range b.N {
			s, first := newService(b, 3, true)
			s.kill()
			took = append(took, first)
		}
		reportSpread(b, "first-write", took)
	})
	// From the death of a voter until there are three voters again, among four
	// instances.
	b.Run("a voter dies", func(b *testing.B) {
		var took []time.Duration
		for range b.N {
			s, _ := newService(b, 4, true)
			m := s.watch()
			await := func() (voters map[string]bool) {
				for ; len(voters) < 3; time.Sleep(10 * time.Millisecond) {
					list, err := m.Members(b.Context())
					if err != nil {
						b.Fatal(err)
					}
					voters = map[string]bool{}
					for _, i := range list {
						if i.Voter && i.Role != zk.RoleUnknown {
							voters[i.Addr] = true
						}
					}
				}
				return voters
			}
			voters, began := await(), time.Now()
			for _, p := range s.all {
				if voters[p.addr] {
					p.Kill()
					break
				}
			}
			await()
			took = append(took, time.Since(began))
			m.Close()
			s.kill()
		}
		reportSpread(b, "three-voters", took)
	})
	// The longest gap that a continuous writer sees during a leadership
	// transfer, and during a rolling replacement of ten diskless instances.
	// Each new instance starts before the old one stops.
	b.Run("all are replaced", func(b *testing.B) {
		var planned, rolling []time.Duration
		for range b.N {
			s, _ := newService(b, 10, false)
			m := s.watch()
			own := openSession(b, m)
			var longest atomic.Int64
			writing, cancel := context.WithCancel(b.Context())
			var writer sync.WaitGroup
			writer.Go(func() {
				for last := time.Now(); writing.Err() == nil; {
					if _, err := own.Set(b.Context(), "/", nil, zk.AnyVersion); err != nil {
						b.Error(err)
						return
					}
					now := time.Now()
					longest.Store(max(longest.Load(), int64(now.Sub(last))))
					last = now
				}
			})
			gap := func(during func()) time.Duration {
				time.Sleep(time.Second)
				longest.Store(0)
				during()
				time.Sleep(time.Second)
				return time.Duration(longest.Load())
			}
			planned = append(planned, gap(func() {
				if err := m.TransferLeadership(b.Context(), ""); err != nil {
					b.Error(err)
				}
			}))
			rolling = append(rolling, gap(func() {
				for _, old := range s.all {
					s.awaitWrite(s.start())
					stop(b, old.Process)
				}
			}))
			cancel()
			writer.Wait()
			m.Close()
			s.kill()
		}
		reportSpread(b, "leader-changes", planned)
		reportSpread(b, "all-replaced", rolling)
	})
}
