// SPDX-License-Identifier: Apache-2.0

package zkgrpc

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/resolver"
)

const scheme = "zk"

// resumePatience is how long a connection that was idle waits for the registry
// before it uses the addresses that it had. They may be old, so not at once.
const resumePatience = time.Second

// Resolver resolves targets such as "zk:///search" to the enabled instances of
// that service in r. With TLS it uses an instance's TLS port if it has one.
//
// Prefer NewClient or DialOptions, which include it. With it alone, gRPC's default
// balancer uses one random instance for each connection. And after the loss of the
// last one, the dialer gets a "unix:" address that names the service and the cause,
// because no other error reaches the callers of round_robin.
//
// Each connection has a watch and two goroutines until it is closed or idle. It
// follows the service across sessions, unless r was made with a *zk.Session. If
// the registry does not answer within a second after an idle time, the connection
// uses the addresses that were known last.
func Resolver[T any](r *recipes.Registry[T]) resolver.Builder { return &builder[T]{registry: r} }

func checkService(name string) error {
	if name == "" || strings.Contains(name, "/") {
		return fmt.Errorf("zkgrpc: %w: %q is not the name of a service", zk.ErrBadArguments, name)
	}
	return zk.ValidPath("/" + name)
}

func noInstance(service string) error {
	return fmt.Errorf("service %s: %w", service, recipes.ErrNoInstance)
}

// builder outlives its watchers, which gRPC closes when a connection is idle.
type builder[T any] struct {
	registry  *recipes.Registry[T]
	known     sync.Map // the last []recipes.Instance[T] of each service
	explained bool     // The interceptors of DialOptions say why there is no address.
}

func (*builder[T]) Scheme() string { return scheme }

func (b *builder[T]) Build(
	target resolver.Target, cc resolver.ClientConn, opts resolver.BuildOptions,
) (resolver.Resolver, error) {
	if target.URL.Host != "" {
		return nil, fmt.Errorf("zkgrpc: %w: target %s has a host: write zk:///SERVICE", zk.ErrBadArguments, target)
	}
	if err := checkService(target.Endpoint()); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	w := &watcher[T]{builder: b, service: target.Endpoint(), cc: cc, cancel: cancel}
	creds := opts.DialCreds
	if opts.CredsBundle != nil { // gRPC refuses a connection that has both.
		creds = opts.CredsBundle.TransportCredentials()
	}
	w.tls = creds != nil && creds.Info().SecurityProtocol == "tls"
	w.running.Go(func() { w.run(ctx) })
	w.running.Go(func() { w.resume(ctx) })
	return w, nil
}

// watcher tells one connection of a service's addresses.
type watcher[T any] struct {
	*builder[T]
	service string
	tls     bool
	cc      resolver.ClientConn
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu       sync.Mutex // guards the field below, and orders the updates of cc
	resolved bool       // cc has had addresses
}

// ResolveNow has nothing to do, because the watch reports every change.
func (*watcher[T]) ResolveNow(resolver.ResolveNowOptions) {}

func (w *watcher[T]) Close() {
	w.cancel()
	w.running.Wait()
}

// resume falls back on what an earlier watcher knew, if the watch is slow to begin.
func (w *watcher[T]) resume(ctx context.Context) {
	select {
	case <-time.After(resumePatience):
	case <-ctx.Done():
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if known, ok := w.known.Load(w.service); ok && !w.resolved {
		w.update(known.([]recipes.Instance[T]))
	}
}

// run watches again after a failed read. gRPC keeps its addresses meanwhile.
func (w *watcher[T]) run(ctx context.Context) {
	pause := recipes.Backoff{Base: 100 * time.Millisecond, Max: 30 * time.Second}
	for attempt := 0; ctx.Err() == nil; attempt++ {
		for instances, err := range w.registry.Watch(ctx, w.service) {
			if _, foreign := errors.AsType[*recipes.DecodeError](err); foreign {
				w.warn(ctx, err)
			} else if err != nil {
				w.cc.ReportError(fmt.Errorf("service %s: %w", w.service, err))
			} else {
				w.learn(instances)
				attempt = 0
			}
		}
		pause.Wait(ctx, attempt)
	}
}

func (w *watcher[T]) learn(instances []recipes.Instance[T]) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.known.Store(w.service, instances)
	w.update(instances)
}

// warn logs a znode that is no instance. As a resolver's error it would fail
// calls that the other instances can take.
func (w *watcher[T]) warn(ctx context.Context, err error) {
	if s, gone := w.registry.Session.Session(ctx); gone == nil {
		s.Logger().Warn("gRPC resolver skips a znode that is no instance", "err", err)
	}
}

// registeredKey names the attribute that tells registrations at one address
// apart. So gRPC dials a restarted server at once, and not after its backoff.
type registeredKey struct{}

// update gives gRPC the addresses of instances. The caller holds mu.
func (w *watcher[T]) update(instances []recipes.Instance[T]) {
	newest := map[string]int64{} // a crashed server is listed beside its successor until it expires
	for _, in := range instances {
		if addr, ok := in.DialAddr(w.tls); ok {
			newest[addr] = max(newest[addr], in.Registered.UnixMilli())
		}
	}
	var state resolver.State
	for addr, registered := range newest {
		state.Addresses = append(state.Addresses,
			resolver.Address{Addr: addr, Attributes: attributes.New(registeredKey{}, registered)})
	}
	// gRPC's default balancer takes the first address. In one order, all callers would load the same server.
	rand.Shuffle(len(state.Addresses), func(i, j int) {
		state.Addresses[i], state.Addresses[j] = state.Addresses[j], state.Addresses[i]
	})
	if len(newest) == 0 && !w.explained {
		// round_robin reports only the errors of its endpoints. No socket has this name,
		// so the dial fails at once, and its error quotes it. A TCP address would go to
		// the proxy in HTTPS_PROXY.
		nowhere := resolver.Address{Addr: "unix:" + noInstance(w.service).Error()}
		state.Endpoints = []resolver.Endpoint{{Addresses: []resolver.Address{nowhere}}}
	}
	// An empty first state would replace the error below with a vaguer one.
	w.resolved = w.resolved || len(newest) > 0
	if w.resolved {
		w.cc.UpdateState(state) // an error asks us to poll, which a watch need not
	}
	if len(newest) == 0 {
		w.cc.ReportError(noInstance(w.service))
	}
}
