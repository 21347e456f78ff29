// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// podClient makes a connection for each request, as the kubelet does.
var podClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

// health is what the probes of one process have found.
type health struct{ started, ready, dead atomic.Bool }

// watch runs the probes until ctx ends.
func (h *health) watch(ctx context.Context, spec containerSpec, ip string, log *log.Logger) {
	fatal := func(err error) {
		if err != nil {
			log.Printf("is to be killed: %v", err)
			h.dead.Store(true)
		}
	}
	spec.StartupProbe.run(ctx, ip, func(err error) bool {
		h.started.Store(err == nil)
		fatal(err)
		return false
	})
	if !h.started.Load() {
		return
	}
	var probes sync.WaitGroup
	probes.Go(func() {
		spec.LivenessProbe.run(ctx, ip, func(err error) bool {
			fatal(err)
			return err == nil
		})
	})
	spec.ReadinessProbe.run(ctx, ip, func(err error) bool {
		if h.ready.Swap(err == nil) && err != nil {
			log.Printf("is no longer ready: %v", err)
		}
		return true
	})
	probes.Wait()
}

// run reports each result that has reached its threshold, until report returns false.
// A missing probe succeeds.
func (p *probe) run(ctx context.Context, ip string, report func(error) bool) {
	if p == nil {
		report(nil)
		return
	}
	successes, failures := 0, 0
	for next := time.Now().Add(seconds(p.InitialDelaySeconds)); pause(ctx, time.Until(next)); {
		next = time.Now().Add(seconds(p.PeriodSeconds))
		err := p.try(ctx, ip)
		if err == nil {
			successes, failures = successes+1, 0
		} else {
			successes, failures = 0, failures+1
		}
		if ctx.Err() == nil && (successes >= p.SuccessThreshold || failures >= p.FailureThreshold) && !report(err) {
			return
		}
	}
}

func (p *probe) try(ctx context.Context, ip string) error {
	ctx, cancel := context.WithTimeout(ctx, seconds(p.TimeoutSeconds))
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, "GET", fmt.Sprintf("http://%s:%d%s", ip, p.HTTPGet.Port, p.HTTPGet.Path), nil)
	if err != nil {
		return err
	}
	body, err := successful(podClient.Do(r))
	return decode(body, err, nil)
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }

// pause paces a loop. It returns false once ctx has ended.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
