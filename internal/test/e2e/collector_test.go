// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/admin/zkprom"
	"github.com/zk/zk/wire"
)

// A registry has the same metrics as the handler's own page, including
// ZooKeeper's names.
func TestCollectorMatchesMetricsPage(t *testing.T) {
	m, err := zk.Open(t.Context(), zk.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	server := &wire.Server{Member: m}
	t.Cleanup(func() { server.Close() })
	h := &admin.Handler{Member: m, ZooKeeper: server}
	registry := prometheus.NewRegistry()
	registry.MustRegister(zkprom.New(&admin.Handler{Member: m})) // as in docs/monitoring.md
	if families, err := registry.Gather(); err != nil || len(families) == 0 {
		t.Errorf("%d metrics, %v; want some", len(families), err)
	}
	registry = prometheus.NewRegistry()
	registry.MustRegister(zkprom.New(h))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var text strings.Builder
	if err := h.WriteMetrics(t.Context(), &text); err != nil {
		t.Fatal(err)
	}
	onPage, registered := map[string]bool{}, map[string]bool{}
	for line := range strings.Lines(text.String()) {
		if rest, ok := strings.CutPrefix(line, "# TYPE "); ok {
			name, _, _ := strings.Cut(rest, " ")
			onPage[name] = true
		}
	}
	for _, f := range families {
		registered[f.GetName()] = true
	}
	if !maps.Equal(onPage, registered) || !registered["zk_up"] || !registered["znode_count"] {
		t.Errorf("the registry has\n%v\nand the page\n%v\nwant the same, with zk_up and znode_count", slices.Sorted(maps.Keys(registered)), slices.Sorted(maps.Keys(onPage)))
	}
}
