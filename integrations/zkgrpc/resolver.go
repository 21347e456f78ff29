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

// resumePatience is how long a gRPC connection waits for current addresses from
// the registry when it leaves idle mode. After that time, it falls back on its
// old addresses. It does not use the old addresses immediately, because they
// may be outdated.
const resumePatience = time.Second

// Resolver returns a gRPC resolver that resolves a target such as
// "zk:///search" to the enabled instances of that service in r. If the
// connection uses TLS, the resolver picks an instance's TLS port if the
// instance has one.
//
// Prefer [NewClient] or [DialOptions], which include this resolver. Using the
// resolver alone has two drawbacks:
//
//   - gRPC's default balancer sends all calls of a connection to one random
//     instance.
//   - When the service loses its last instance, a custom dialer is asked to
//     dial a dummy "unix:" address. The text of that address names the service
//     and explains why it has no instance. The resolver does this so that the
//     explanation appears in the dial error, which is the only way to pass it
//     to callers through the round_robin balancer.
//
// If the zk session expires, the resolver continues with a new session. It
// cannot do so if r was created with a *zk.Session instead of a member or a
// client.
//
// When an idle gRPC connection becomes active again, the resolver asks the
// registry for the current addresses. If it gets no answer within a second, the
// connection uses the last known addresses.
//
// Each connection costs one watch and two goroutines until it is closed or
// becomes idle.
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

// builder implements resolver.Builder. gRPC closes a connection's resolver (a
// watcher) when the connection becomes idle, and builds a new one later, so the
// builder keeps the state that must survive an idle period.
type builder[T any] struct {
	registry  *recipes.Registry[T]
	known     sync.Map // maps a service's name to its last known []recipes.Instance[T]
	explained bool     // true if the interceptors of DialOptions explain why there is no address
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
	if opts.CredsBundle != nil { // gRPC rejects a connection that has both kinds of credentials
		creds = opts.CredsBundle.TransportCredentials()
	}
	w.tls = creds != nil && creds.Info().SecurityProtocol == "tls"
	w.running.Go(func() { w.run(ctx) })
	w.running.Go(func() { w.resume(ctx) })
	return w, nil
}

// watcher implements resolver.Resolver. It watches one service in the registry,
// and passes the service's addresses to one gRPC connection.
type watcher[T any] struct {
	*builder[T]
	service string
	tls     bool
	cc      resolver.ClientConn
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu       sync.Mutex // guards the field below, and orders the updates of cc
	resolved bool       // cc has been given at least one address
}

// ResolveNow does nothing, because the watch on the registry already reports
// every change.
func (*watcher[T]) ResolveNow(resolver.ResolveNowOptions) {}

func (w *watcher[T]) Close() {
	w.cancel()
	w.running.Wait()
}

// resume waits for resumePatience. If the connection still has no addresses by
// then, resume gives it the addresses that an earlier watcher last saw.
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

// run watches the service until ctx is done. If the watch fails, run starts it
// again after a backoff, and gRPC keeps using its current addresses in the
// meantime.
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

// warn logs that a znode of the service cannot be decoded as an instance. The
// problem is not reported to gRPC as a resolver error, because that would fail
// calls that the valid instances can serve.
func (w *watcher[T]) warn(ctx context.Context, err error) {
	if s, gone := w.registry.Session.Session(ctx); gone == nil {
		s.Logger().Warn("gRPC resolver skips a znode that is no instance", "err", err)
	}
}

// registeredKey is the key of an address attribute that holds the time at which
// the instance registered. The attribute makes gRPC treat a server that has
// restarted on the same address as a new server, so that gRPC dials it
// immediately instead of waiting for its reconnect backoff.
type registeredKey struct{}

// update passes the addresses of the given instances to gRPC. The caller must
// hold w.mu.
func (w *watcher[T]) update(instances []recipes.Instance[T]) {
	// Keep only the newest registration for each address. A server that has
	// crashed and restarted is listed twice until its old session expires.
	newest := map[string]int64{}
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
	// Shuffle the addresses, because gRPC's default balancer picks the first
	// one. If all callers saw the same order, they would all use the same
	// server.
	rand.Shuffle(len(state.Addresses), func(i, j int) {
		state.Addresses[i], state.Addresses[j] = state.Addresses[j], state.Addresses[i]
	})
	if len(newest) == 0 && !w.explained {
		// Tell callers that the service has no instances. The round_robin
		// balancer shows them only the errors of its endpoints, so add a dummy
		// endpoint: a Unix socket whose name is the error text. No such socket
		// exists, so the dial fails immediately with an error that quotes the
		// name. A dummy TCP address would not work, because gRPC would send it
		// to the proxy in HTTPS_PROXY.
		nowhere := resolver.Address{Addr: "unix:" + noInstance(w.service).Error()}
		state.Endpoints = []resolver.Endpoint{{Addresses: []resolver.Address{nowhere}}}
	}
	// Do not send gRPC an empty list as its first update, because callers would
	// then get a vaguer error than the one that is reported below.
	w.resolved = w.resolved || len(newest) > 0
	if w.resolved {
		// The error is ignored. It only asks the resolver to poll again, which
		// is unnecessary with a watch.
		w.cc.UpdateState(state)
	}
	if len(newest) == 0 {
		w.cc.ReportError(noInstance(w.service))
	}
}
