// SPDX-License-Identifier: Apache-2.0

package zkgrpc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/resolver"
)

const scheme = "zk"

// NewClient is grpc.NewClient for a service in r. Calls go to its enabled
// instances in turn, and fail with codes.Unavailable while there is none.
// Without a quorum, the addresses that were known last stay in use.
//
// opts must include the credentials. TLS expects service as the name in the
// servers' certificates. A default service config in opts replaces ours, so it
// should name round_robin or another balancer. Errors: zk.ErrBadArguments for an
// invalid name, and gRPC's.
func NewClient[T any](r *recipes.Registry[T], service string, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	if err := checkService(service); err != nil {
		return nil, err
	}
	return grpc.NewClient(scheme+":///"+url.PathEscape(service), append([]grpc.DialOption{
		grpc.WithResolvers(Resolver(r)),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
		grpc.WithIdleTimeout(0), // an idle connection forgets its addresses, and may then find no quorum
	}, opts...)...)
}

// Resolver resolves targets such as "zk:///search" to the enabled instances of
// that service in r. Give it to grpc.WithResolvers where a library makes the
// connection, and choose a balancer: gRPC's default uses only one instance. With
// TLS it uses an instance's TLS port if it has one.
//
// Each connection has a watch and two goroutines until it is closed or idle. It
// follows the service across sessions, unless r was made with a *zk.Session.
func Resolver[T any](r *recipes.Registry[T]) resolver.Builder { return builder[T]{r} }

func checkService(name string) error {
	if name == "" || strings.Contains(name, "/") {
		return fmt.Errorf("zkgrpc: %w: %q is not the name of a service", zk.ErrBadArguments, name)
	}
	return zk.ValidPath("/" + name)
}

type builder[T any] struct{ registry *recipes.Registry[T] }

func (builder[T]) Scheme() string { return scheme }

func (b builder[T]) Build(
	target resolver.Target, cc resolver.ClientConn, opts resolver.BuildOptions,
) (resolver.Resolver, error) {
	if target.URL.Host != "" {
		return nil, fmt.Errorf("zkgrpc: %w: target %s has a host: write zk:///SERVICE", zk.ErrBadArguments, target)
	}
	if err := checkService(target.Endpoint()); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	w := &watcher[T]{
		registry: b.registry, service: target.Endpoint(), cc: cc, cancel: cancel, done: make(chan struct{}),
	}
	w.tls = opts.DialCreds != nil && opts.DialCreds.Info().SecurityProtocol == "tls"
	go w.run(ctx)
	return w, nil
}

// watcher tells one connection of a service's addresses.
type watcher[T any] struct {
	registry *recipes.Registry[T]
	service  string
	tls      bool
	cc       resolver.ClientConn
	cancel   context.CancelFunc
	done     chan struct{}
	resolved bool // cc has had addresses; only run uses it
}

// ResolveNow has nothing to do, because the watch reports every change.
func (*watcher[T]) ResolveNow(resolver.ResolveNowOptions) {}

func (w *watcher[T]) Close() {
	w.cancel()
	<-w.done
}

// run watches again after a failed read. gRPC keeps its addresses meanwhile.
func (w *watcher[T]) run(ctx context.Context) {
	defer close(w.done)
	pause := recipes.Backoff{Base: 100 * time.Millisecond, Max: 30 * time.Second}
	for attempt := 0; ctx.Err() == nil; attempt++ {
		for instances, err := range w.registry.Watch(ctx, w.service) {
			if _, foreign := errors.AsType[*recipes.DecodeError](err); foreign {
				w.warn(ctx, err)
			} else if err != nil {
				w.cc.ReportError(fmt.Errorf("service %s: %w", w.service, err))
			} else {
				w.update(instances)
				attempt = 0
			}
		}
		pause.Wait(ctx, attempt)
	}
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

func (w *watcher[T]) update(instances []recipes.Instance[T]) {
	newest := map[string]int64{} // a crashed server is listed beside its successor until it expires
	for _, in := range instances {
		if w.tls && in.TLS != 0 {
			in.Port = in.TLS
		}
		if in.Enabled && in.Address != "" && in.Port != 0 {
			newest[in.HostPort()] = max(newest[in.HostPort()], in.Registered.UnixMilli())
		}
	}
	var state resolver.State
	for _, addr := range slices.Sorted(maps.Keys(newest)) {
		state.Addresses = append(state.Addresses,
			resolver.Address{Addr: addr, Attributes: attributes.New(registeredKey{}, newest[addr])})
	}
	// An empty first state would replace the error below with a vaguer one.
	if w.resolved = w.resolved || len(newest) > 0; w.resolved {
		w.cc.UpdateState(state) // an error asks us to poll, which a watch need not
	}
	if len(newest) == 0 {
		w.cc.ReportError(fmt.Errorf("service %s: %w", w.service, recipes.ErrNoInstance))
	}
}
