// SPDX-License-Identifier: Apache-2.0

package zkgrpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"google.golang.org/grpc"
)

// drainTime is how long a server keeps taking calls after it has deregistered. A
// caller that has not heard of that yet may not know its successor either.
const drainTime = 2 * time.Second

// Serve runs server on ln, and keeps it registered as an instance of service,
// also after a session's expiry. addr is the "host:port" that clients dial. The
// server answers at once, even while the registration waits for a quorum. If a full
// tree, a quota or a session's limit refuses the registration, Serve logs that, waits
// and tries again.
//
// When ctx is done, Serve deregisters the instance, serves for 2 s more, and then
// stops the server gracefully. So clients move to other instances without a failed
// call. One that hears even later fails only if all the servers that it knows are gone.
//
// Serve waits for the calls under way; server.Stop ends them, and the 2 s. It also
// deregisters and returns if the server stops for another reason. ln is closed in
// any case.
//
// It returns nil after a clean stop. Errors: the server's, the others of
// recipes.Registry.Offer, zk.ErrBadArguments for a wildcard address, and that of
// the deregistration, which gives up after 10 s without a quorum.
func Serve[T any](
	ctx context.Context, server *grpc.Server, ln net.Listener, r *recipes.Registry[T], service, addr string, payload T,
) error {
	defer ln.Close()
	if host, _, _ := net.SplitHostPort(addr); net.ParseIP(host).IsUnspecified() {
		return fmt.Errorf("zkgrpc: %w: other hosts cannot dial %s: give this host's address", zk.ErrBadArguments, addr)
	}
	serving, stop := context.WithCancel(ctx)
	served := make(chan error, 1)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		err := server.Serve(ln)
		if errors.Is(err, grpc.ErrServerStopped) && serving.Err() != nil {
			err = nil // we have stopped it before it began
		}
		stop()
		served <- err
	}()
	here, err := offer(serving, r, service, addr, payload)
	if err == nil {
		<-serving.Done()
		err = here.Close()
		select {
		case <-time.After(drainTime):
		case <-stopped:
		}
	} else if recipes.Ended(serving, err) {
		err = nil
	}
	stop()
	server.GracefulStop()
	return errors.Join(<-served, err)
}

// offer is Registry.Offer that waits while a limit refuses it.
func offer[T any](
	ctx context.Context, r *recipes.Registry[T], service, addr string, payload T,
) (*recipes.Registration[T], error) {
	pause := recipes.Backoff{Base: 100 * time.Millisecond, Max: 5 * time.Second}
	var warned time.Time
	for attempt := 0; ; attempt++ {
		here, err := r.Offer(ctx, service, addr, payload)
		if !errors.Is(err, zk.ErrNoSpace) && !errors.Is(err, zk.ErrQuotaExceeded) && !errors.Is(err, zk.ErrThrottled) {
			return here, err
		}
		if s, gone := r.Session.Session(ctx); gone == nil && time.Since(warned) >= time.Minute {
			s.Logger().Warn("no room to register a gRPC server", "service", service, "err", err)
			warned = time.Now()
		}
		if err := pause.Wait(ctx, attempt); err != nil {
			return nil, err
		}
	}
}
