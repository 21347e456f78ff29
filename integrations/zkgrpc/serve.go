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

// drainTime is how long a server keeps accepting calls after it has
// deregistered, so that its gRPC clients have time to see the change. Until
// they do, they may not know about the server's replacement either, and would
// have nowhere else to send their calls.
const drainTime = 2 * time.Second

// Serve runs server on ln, and keeps it registered in r as an instance of
// service, registering it again if the session expires. addr is the "host:port"
// that clients should dial.
//
// The server starts answering calls immediately, even if the registration has
// to wait for a quorum. If the registration is rejected because the tree is
// full, or because of a quota or a session's limit, Serve logs a warning and
// retries with a backoff.
//
// # Stopping
//
// When ctx is done, Serve deregisters the instance, keeps serving for another
// 2 s, and then stops the server gracefully. The delay gives clients time to
// move to other instances without a failed call. A client may need more than
// 2 s to learn of the deregistration. Even then, its calls fail only if all the
// servers that it knows are gone.
//
// A graceful stop waits for the gRPC calls in progress to finish. To stop
// sooner, call server.Stop, which ends those calls and skips the rest of the
// delay after the deregistration.
//
// If the server stops before ctx is done, Serve deregisters the instance and
// returns. Serve always closes ln.
//
// # Errors
//
// Serve returns nil after a clean stop. Otherwise it can return:
//
//   - The error of server.Serve.
//   - [zk.ErrBadArguments] if addr is a wildcard address.
//   - An error of [recipes.Registry.Offer], other than the rejections that
//     Serve retries.
//   - The error of the deregistration, which gives up after 10 s without a
//     quorum.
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
			err = nil // the GracefulStop below ran before server.Serve had started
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

// offer calls r.Offer, and retries with a backoff for as long as the
// registration is rejected by a full tree, a quota or a session's limit.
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
