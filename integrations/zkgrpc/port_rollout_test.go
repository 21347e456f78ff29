// SPDX-License-Identifier: Apache-2.0

package zkgrpc_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/integrations/zkgrpc"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/transport/httpport"
	"google.golang.org/grpc"
)

// A carrier opens a member over one transport. stopServer stops the server that it shares.
type carrier func(d *deployment, cfg zk.Config) (_ *zk.Member, stopServer func() error)

func overTCP(d *deployment, cfg zk.Config) (*zk.Member, func() error) {
	cfg.Secret = d.secret
	return d.open(cfg), func() error { return nil }
}

func overHTTP(d *deployment, cfg zk.Config) (*zk.Member, func() error) {
	port := &httpport.Port{Secret: d.secret}
	server := &http.Server{Handler: port}
	d.Cleanup(func() { server.Close() })
	go server.Serve(d.listen(cfg.Addr))
	cfg.Secret = port
	return d.open(cfg), func() error { return server.Shutdown(d.ctx) }
}

func overGRPC(d *deployment, cfg zk.Config) (*zk.Member, func() error) {
	server, ln := grpc.NewServer(), d.listen(cfg.Addr)
	d.Cleanup(server.Stop)
	cfg.Secret = zkgrpc.NewPort(server, d.secret, plaintext)
	m := d.open(cfg)
	ctx, cancel := context.WithCancel(d.ctx)
	services, served := recipes.NewRegistry[struct{}](m, "/services"), make(chan error, 1)
	go func() { served <- zkgrpc.Serve(ctx, server, ln, services, "search", cfg.Addr, struct{}{}) }()
	return m, func() error {
		cancel()
		return <-served
	}
}

// overOwnGRPC is for a program that runs its server without Serve.
func overOwnGRPC(d *deployment, cfg zk.Config) (*zk.Member, func() error) {
	server := grpc.NewServer()
	d.Cleanup(server.Stop)
	cfg.Secret = zkgrpc.NewPort(server, d.secret, plaintext)
	go server.Serve(d.listen(cfg.Addr))
	return d.open(cfg), func() error { server.GracefulStop(); return nil }
}

// deployment has instances on loopback that discover each other.
type deployment struct {
	*testing.T
	ctx     context.Context
	over    carrier
	secret  transport.Secret
	lasting bool // the instances keep their directories
	addrs   []string
}

type pod struct {
	*zk.Member
	cfg        zk.Config
	stopServer func() error
}

func (d *deployment) listen(addr string) net.Listener {
	ln, err := net.Listen("tcp", addr)
	must(d, err)
	return ln
}

func (d *deployment) open(cfg zk.Config) *zk.Member {
	m, err := zk.Open(d.ctx, cfg)
	must(d, err)
	d.Cleanup(func() { m.Close() })
	return m
}

// add starts n more instances, and waits until they are ready.
func (d *deployment) add(n int) []pod {
	for range n {
		d.addrs = append(d.addrs, testproc.FreeAddr(d))
	}
	var pods []pod
	for _, addr := range d.addrs[len(d.addrs)-n:] {
		pods = append(pods, pod{cfg: zk.Config{
			Addr: addr, Dir: d.TempDir(), EphemeralDir: !d.lasting, Logger: slog.New(slog.DiscardHandler),
			Discover: discover.Names(strings.Join(d.addrs, " ")),
		}})
	}
	d.start(pods)
	return pods
}

func (d *deployment) start(pods []pod) {
	for i := range pods {
		pods[i].Member, pods[i].stopServer = d.over(d, pods[i].cfg)
	}
	for _, p := range pods {
		must(d, p.Ready(d.ctx))
	}
}

// together calls fn for all instances at once.
func (d *deployment) together(pods []pod, fn func(pod) error) {
	d.Helper()
	errs := make([]error, len(pods))
	var all sync.WaitGroup
	for i, p := range pods {
		all.Go(func() { errs[i] = fn(p) })
	}
	all.Wait()
	must(d, errors.Join(errs...))
}

// stop takes the worst order: no member shuts down before all the servers have stopped.
func (d *deployment) stop(pods ...pod) {
	d.Helper()
	d.together(pods, func(p pod) error { return p.stopServer() })
	d.together(pods, func(p pod) error { return p.Shutdown(d.ctx) })
}

func (d *deployment) jobs(p pod) *recipes.Queue[string] {
	return recipes.NewQueue[string](p.Member, "/jobs")
}

// wantJobs also needs a quorum on each instance.
func (d *deployment) wantJobs(pods []pod, want int) {
	d.Helper()
	for _, p := range pods {
		must(d, recipes.NewQueue[string](p.Member, "/probes").Put(d.ctx, "write"))
		if n, err := d.jobs(p).Len(d.ctx); n != want || err != nil {
			d.Errorf("got %d jobs, %v; want %d", n, err, want)
		}
	}
}

// Each scenario begins with three instances, and one job in their queue.
var stops = []struct {
	name    string
	lasting bool
	play    func(d *deployment, old []pod)
}{
	{"rollout of all at once", false, func(d *deployment, old []pod) {
		next := d.add(3)
		d.stop(old...)
		d.wantJobs(next, 1)
	}},
	{"rollout one by one", false, func(d *deployment, old []pod) {
		var next []pod
		for _, p := range old {
			next = append(next, d.add(1)...)
			d.stop(p)
		}
		d.wantJobs(next, 1)
	}},
	{"rollout with Shutdown first", false, func(d *deployment, old []pod) {
		next := d.add(3)
		d.together(old, func(p pod) error {
			defer p.stopServer() // it cannot deregister any more
			return p.Shutdown(d.ctx)
		})
		d.wantJobs(next, 1)
	}},
	{"rollout that loses its leader", false, func(d *deployment, founders []pod) {
		old := d.add(3) // unlike the founders, these have not met in a bootstrap
		for _, p := range founders {
			d.stop(p)
		}
		next := d.add(3)
		time.Sleep(3 * time.Second) // for the followers' first pings, which no API shows
		leader := slices.IndexFunc(old, func(p pod) bool { return p.Role() == zk.RoleLeader })
		d.together(old, func(p pod) error {
			if p.Member != old[leader].Member {
				err := p.stopServer()
				<-old[leader].Done()
				return errors.Join(err, p.Shutdown(d.ctx))
			}
			time.Sleep(300 * time.Millisecond) // the other servers have begun to stop
			return p.Close()
		})
		d.wantJobs(next, 1)
	}},
	{"scale-down from five to two", false, func(d *deployment, old []pod) {
		rest := d.add(2)
		d.stop(old...)
		d.wantJobs(rest, 1)
	}},
	{"scale-down to a follower", false, func(d *deployment, old []pod) {
		i := slices.IndexFunc(old, func(p pod) bool { return p.Role() != zk.RoleLeader })
		d.stop(old[(i+1)%3], old[(i+2)%3])
		d.wantJobs(old[i:i+1], 1)
	}},
	{"stop of all", true, func(d *deployment, all []pod) {
		d.stop(all...)
		d.start(all)
		d.wantJobs(all, 1)
	}},
	{"stop of all during a job on the leader", true, func(d *deployment, all []pod) { stopDuringJob(d, all, zk.RoleLeader) }},
	{"stop of all during a job on a follower", true, func(d *deployment, all []pod) { stopDuringJob(d, all, zk.RoleFollower) }},
	{"stop of all during a job on an observer", true, func(d *deployment, voters []pod) {
		all := append(voters, d.add(2)...)
		// The leader needs a connection for calls to each observer, as it has after its first poll.
		testkit.Poll(50*time.Millisecond, testproc.Timeout)(d.T, "the leader has not called all members", func() bool {
			return slices.ContainsFunc(voters, func(p pod) bool {
				members, err := p.Members(d.ctx)
				unseen := slices.ContainsFunc(members, func(m zk.MemberInfo) bool { return m.LastSeen.IsZero() })
				return p.Role() == zk.RoleLeader && err == nil && !unseen
			})
		})
		stopDuringJob(d, all, zk.RoleNonVoter)
	}},
}

func stopDuringJob(d *deployment, all []pod, on zk.Role) {
	worker := all[max(0, slices.IndexFunc(all, func(p pod) bool { return p.Role() == on }))]
	working, sigterm := context.WithCancel(d.ctx)
	defer sigterm()
	worked := make(chan struct{})
	go func() {
		defer close(worked)
		retry := recipes.Retry[string]{Grace: time.Minute}
		d.jobs(worker).Work(working, 1, retry, func(ctx context.Context, _ *recipes.Message[string]) error {
			sigterm()
			select {
			case <-time.After(6 * time.Second): // well beyond the time that a stop gives to calls
			case <-ctx.Done():
			}
			return ctx.Err()
		})
	}()
	<-working.Done()
	d.together(all, func(p pod) error {
		err := p.stopServer()
		if p.Member == worker.Member {
			<-worked
		}
		return errors.Join(err, p.Shutdown(d.ctx))
	})
	d.start(all)
	d.wantJobs(all, 0)
}

func TestGracefulStopsKeepTheQuorumOverEveryTransport(t *testing.T) {
	testsize.SkipByDefault(t, "it takes seconds of real time")
	carriers := map[string]carrier{"TCP": overTCP, "httpport": overHTTP, "Port": overGRPC, "own server": overOwnGRPC}
	for name, over := range carriers {
		for i, row := range stops {
			t.Run(name+"/"+row.name, func(t *testing.T) {
				testsize.LongUnless(t, i == 0)
				if name == "httpport" && strings.HasSuffix(row.name, "on an observer") {
					t.Skip("a member does not know that its HTTP server has stopped: see docs/deploy.md")
				}
				t.Parallel()
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				d := &deployment{T: t, ctx: ctx, over: over, secret: transport.NewSecret(), lasting: row.lasting}
				old := d.add(3)
				must(t, d.jobs(old[0]).Put(ctx, "job"))
				row.play(d, old)
			})
		}
	}
}
