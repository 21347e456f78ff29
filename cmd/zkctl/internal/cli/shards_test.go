// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/bridge/shardjson"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

func TestShardsListsOwners(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	shards := func(args ...string) result { return zkctl(t, "", append([]string{"shards"}, args...)...) }
	src, err := wire.Open(t.Context(), wire.ClientConfig{Servers: []string{addr}, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer src.Close()
	p := recipes.NewPartitioner(src, "/app/p", "web", []string{"a", "b", "c"})
	p.Addr, p.Quiet = "\x1b[2J", 10*time.Millisecond
	p.Planner = func(context.Context, recipes.Fleet) (recipes.Plan, error) {
		return recipes.Plan{"a": {"web", "copy"}, "b": {"absent"}}, nil
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	running.Go(func() { p.Run(ctx, func(context.Context, string, *recipes.Held) error { return nil }) })

	const totals = "shards: 3, unserved: 1, left out: 1, owners: 1"
	eventually(t, "the plan is in effect", func() bool { return strings.Contains(shards("/app/p").err, totals) })
	shards("/app/p").want(t, 0, `a  serving   web  "\x1b[2J"  web,copy  -
b  unowned   -    -          absent    -
c  left-out  -    -          -         -
`)
	shards("--unserved", "/app/p").want(t, 0, "b  unowned  -  -  absent  -\n")
	var list shardjson.Listing
	must(t, json.Unmarshal([]byte(shards("--match", "WEB", "-o", "json", "/app/p").out), &list))
	if len(list.Shards) != 1 || list.Shards[0].Addr != p.Addr || list.Total != 3 {
		t.Errorf("got %+v, want shard a of 3, with its address", list)
	}
	for args, code := range map[string]int{"": exit.Usage, "/a /b": exit.Usage, "app": exit.Usage, "/typo": exit.NoNode, "/app": exit.NoNode} {
		if r := shards(strings.Fields(args)...); r.code != code {
			t.Errorf("shards %s: code %d, want %d: %s", args, r.code, code, r.err)
		}
	}
}
