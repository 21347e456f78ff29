// SPDX-License-Identifier: Apache-2.0

package zkgrpc_test

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkgrpc"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/adaptertest"
	"github.com/zk/zk/zktest"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"
)

func TestServeOutlastsALimit(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).NewSession(ctx, zk.SessionConfig{MaxEphemerals: 1})
		must(t, err)
		_, err = s.Create(ctx, "/only", nil, zk.Ephemeral)
		must(t, err)
		r := adaptertest.Registry(s)
		serve := func(ctx context.Context) error {
			return zkgrpc.Serve(ctx, grpc.NewServer(), bufconn.Listen(1), r, "search", "a:80", struct{}{})
		}

		brief, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err := serve(brief); err != nil || brief.Err() == nil {
			t.Fatalf("got %v, want it to wait until its context ends, and to stop cleanly", err)
		}

		serving, stop := context.WithCancel(ctx)
		ended := make(chan error, 1)
		go func() { ended <- serve(serving) }()
		time.AfterFunc(time.Minute, func() { s.Delete(ctx, "/only", zk.AnyVersion) })
		testkit.Poll(time.Second, 2*time.Minute)(t, "the server is not registered", func() bool {
			all, _ := r.Instances(ctx, "search")
			return len(all) == 1
		})
		stop()
		must(t, <-ended)
	})
}
