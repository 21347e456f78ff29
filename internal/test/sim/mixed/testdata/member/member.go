// SPDX-License-Identifier: Apache-2.0

// Package member is compiled with each release. The signatures of its methods use
// no types from zk, so that one interface fits the Member of either release.
package member

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Member is one member of the ensemble under test. It has a zktest.Cluster of its
// own, which only provides its simulated disk.
type Member struct {
	c    *zktest.Cluster
	list *list
}

// list holds the Peers and FollowPeers settings for the member's next start.
type list struct {
	voters []string
	follow bool
}

// Host is a zk.Transport.
type Host = interface {
	Dial(ctx context.Context, addr string) (net.Conn, error)
	Accept() (net.Conn, error)
	Close() error
	Addr() string
}

// Lock is a lock that was granted.
type Lock = interface {
	Valid() bool
	Release(context.Context) error
}

// Open starts one of the voters. The voters' IDs are also their addresses.
func Open(ctx context.Context, newHost func() Host, voters []string, log *slog.Logger) (Member, error) {
	c, err := zktest.Open(ctx, 0, zktest.Config{})
	if err != nil {
		return Member{}, err
	}
	m := Member{c, &list{voters: voters}}
	_, err = c.Start(ctx, func(cfg *zk.Config) {
		host := newHost()
		cfg.ID, cfg.Advertise, cfg.Transport, cfg.Logger = host.Addr(), host.Addr(), host, log
		cfg.FollowPeers = m.list.follow
		for _, id := range m.list.voters {
			cfg.Peers = append(cfg.Peers, zk.Peer{ID: id, Addr: id})
		}
	})
	return m, err
}

// Discover starts an instance without data, which discovers these addresses.
func Discover(ctx context.Context, host Host, addrs []string, log *slog.Logger) (Member, error) {
	return start(ctx, host, log, func(cfg *zk.Config) {
		cfg.Discover = discover.Func(func(context.Context) ([]string, error) { return addrs, nil })
	})
}

// Listed starts an instance without data, with these Peers. If there are no peers, it
// runs alone.
func Listed(ctx context.Context, host Host, voters, observers []string, log *slog.Logger) (Member, error) {
	return start(ctx, host, log, func(cfg *zk.Config) {
		for i, id := range slices.Concat(voters, observers) {
			cfg.Peers = append(cfg.Peers, zk.Peer{ID: id, Addr: id, Voter: i < len(voters)})
		}
	})
}

func start(ctx context.Context, host Host, log *slog.Logger, configure func(*zk.Config)) (Member, error) {
	c, err := zktest.Open(ctx, 0, zktest.Config{})
	if err != nil {
		return Member{}, err
	}
	_, err = c.Start(ctx, func(cfg *zk.Config) {
		cfg.ID, cfg.Advertise, cfg.Transport, cfg.Logger = host.Addr(), host.Addr(), host, log
		configure(cfg)
	})
	return Member{c: c}, err
}

// Follow restarts the member with FollowPeers.
func (m Member) Follow(ctx context.Context, voters []string) error {
	*m.list = list{voters, true}
	return errors.Join(m.c.Crash(0), m.c.Restart(ctx, 0))
}

func (m Member) Observes() bool { return m.c.Member(0).Role() == zk.RoleNonVoter }

func (m Member) Ready(ctx context.Context) error    { return m.c.Member(0).Ready(ctx) }
func (m Member) Shutdown(ctx context.Context) error { return m.c.Member(0).Shutdown(ctx) }

func (m Member) Err() error                { return m.c.Member(0).Err() }
func (m Member) Close() error              { return m.c.Close() }
func (m Member) SlowDisk(d time.Duration)  { m.c.SlowDisk(0, d) }
func (m Member) StallDisk(d time.Duration) { m.c.StallDisk(0, d) }
func (m Member) Leader() string            { return m.c.Member(0).RoleInfo().Leader }

func (m Member) Digest() uint64 {
	digest, _ := m.c.Member(0).Digest()
	return digest
}

func (m Member) Transfer(ctx context.Context, to string) error {
	return m.c.Member(0).TransferLeadership(ctx, to)
}

func (m Member) Remove(ctx context.Context, id string) error {
	return m.c.Member(0).RemoveMember(ctx, id)
}

func (m Member) Lock(ctx context.Context, path string) (Lock, error) {
	return recipes.NewLock(m.c.Member(0), path).Acquire(ctx)
}

// Participant returns the Do of a double barrier on a session of its own, and a
// function that ends the session.
func (m Member) Participant(
	ctx context.Context, path string, size int,
) (do func(context.Context, func(context.Context) error) error, crash func() error, err error) {
	s, err := m.c.Member(0).NewSession(ctx, zk.SessionConfig{})
	if err != nil {
		return nil, nil, err
	}
	return recipes.NewDoubleBarrier(s, path, size).Do, s.Close, nil
}

// Partitioner is a recipes.Partitioner of either release.
type Partitioner = interface {
	Owned() []string
	Serve(ctx context.Context, key string, fn func(shard string)) error
}

type partitioner struct{ *recipes.Partitioner }

func (p partitioner) Serve(ctx context.Context, key string, fn func(shard string)) error {
	return p.Do(ctx, key, func(_ context.Context, shard string, _ *recipes.Held) error { fn(shard); return nil })
}

// Partition returns a Partitioner, and a function that runs it.
func (m Member) Partition(id string, items []string) (Partitioner, func(context.Context) error) {
	p := recipes.NewPartitioner(m.c.Member(0), "/shards", id, items)
	p.Planner = recipes.Even(4)
	return partitioner{p}, func(ctx context.Context) error {
		return p.Run(ctx, func(context.Context, string, *recipes.Held) error { return nil })
	}
}

func (m Member) Write(ctx context.Context) error {
	s, err := m.c.Member(0).Session(ctx)
	if err == nil {
		_, err = s.Set(ctx, "/", nil, zk.AnyVersion)
	}
	return err
}

// Append creates a sequential znode with a name, below /appended.
func (m Member) Append(ctx context.Context, name string) error {
	s, err := m.c.Member(0).Session(ctx)
	if err == nil {
		_, err = s.Create(ctx, "/appended/"+name+"-", nil, zk.Sequential|zk.Parents)
	}
	return err
}

// Appended returns the names that Append has created, with their sequence numbers.
func (m Member) Appended(ctx context.Context) ([]string, error) {
	s, err := m.c.Member(0).Session(ctx)
	if err != nil {
		return nil, err
	}
	names, _, err := s.Children(ctx, "/appended", zk.Linearizable)
	return names, err
}

// TakeLease takes or renews a timed lease, and never releases it.
func (m Member) TakeLease(ctx context.Context, d time.Duration) (bool, error) {
	held, err := recipes.NewTimedLease(m.c.Member(0), "/lease", m.c.Member(0).ID(), d).Try(ctx)
	if errors.Is(err, recipes.ErrNotAcquired) {
		return false, nil
	}
	return held != nil, err
}

// TakeRate takes the one event that a rate allows in d.
func (m Member) TakeRate(ctx context.Context, d time.Duration) (bool, error) {
	return recipes.NewRate(m.c.Member(0), "/rate", 1, d).Take(ctx, 1)
}

// Enqueue adds a job to the queue /jobs.
func (m Member) Enqueue(ctx context.Context, job, tenant string, delay time.Duration) error {
	opt := recipes.EnqueueOptions{Tenant: tenant, Delay: delay}
	_, err := recipes.NewQueue[string](m.c.Member(0), "/jobs").Enqueue(ctx, job, opt)
	return err
}

// Work runs the jobs of that queue with one worker.
func (m Member) Work(ctx context.Context, handle func(job string)) error {
	q := recipes.NewQueue[string](m.c.Member(0), "/jobs")
	return q.Work(ctx, 1, recipes.Retry[string]{}, func(_ context.Context, job *recipes.Message[string]) error {
		handle(job.Value)
		return nil
	})
}

// Format returns the ensemble's data format, which a backup begins with.
func (m Member) Format(ctx context.Context) (uint64, error) {
	var b bytes.Buffer
	if _, err := m.c.Member(0).Backup(ctx, &b); err != nil {
		return 0, err
	}
	return uint64(b.Bytes()[len("zk snapshot\n")]), nil
}
