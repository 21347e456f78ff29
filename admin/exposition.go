// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"bytes"
	"context"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
)

// serveMetrics responds with the metrics in version 0.0.4 of Prometheus' text
// format.
func serveMetrics(c *call) error {
	list, err := c.h.metrics(c.r.Context(), c.hidePaths)
	if err != nil {
		return err
	}
	c.w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	return c.writeBody(exposition(list))
}

// WriteMetrics writes the member's metrics to w in Prometheus' text format. The
// output is the same as that of the handler's metrics path. To add the metrics
// to your own Prometheus registry, use the separate module zkprom, which wraps
// this method in a prometheus.Collector.
func (h *Handler) WriteMetrics(ctx context.Context, w io.Writer) error {
	list, err := h.metrics(ctx, false)
	if err != nil {
		return err
	}
	_, err = w.Write(exposition(list))
	return err
}

// metrics returns all metrics. If hidePaths is set, a warning takes the place of
// those of the recipes and of ZooKeeper's namespaces, whose labels contain paths.
func (h *Handler) metrics(ctx context.Context, hidePaths bool) ([]metric, error) {
	if h.Member == nil {
		return nil, errNotStarted
	}
	list := collectMetrics(ctx, h.Member)
	var ofZooKeeper []metric
	if h.ZooKeeper != nil {
		ofZooKeeper = zooKeeperMetrics(ctx, h.ZooKeeper)
	}
	if hidePaths {
		i := slices.IndexFunc(list, func(m metric) bool { return m.name == "zk_warning" })
		warning := list[i]
		warning.labels, warning.value = []label{{"about", "proxy"}}, 1
		ofZooKeeper = slices.DeleteFunc(ofZooKeeper, func(m metric) bool { return m.labels != nil })
		return slices.Concat(slices.Insert(list, i, warning), ofZooKeeper), nil
	}
	ofRecipes, err := h.recipeMetrics(ctx)
	return slices.Concat(list, ofRecipes, ofZooKeeper), err
}

// exposition encodes metrics in Prometheus' text format. Metrics with the same
// name must be adjacent in list.
func exposition(list []metric) []byte {
	var b bytes.Buffer
	line := func(name string, labels []label, value float64) {
		b.WriteString(name)
		for i, l := range labels {
			b.WriteByte("{,"[min(i, 1)])
			b.WriteString(l.name + `="` + labelText.Replace(strings.ToValidUTF8(l.value, "\uFFFD")) + `"`)
		}
		if len(labels) > 0 {
			b.WriteByte('}')
		}
		b.WriteString(" " + strconv.FormatFloat(value, 'g', -1, 64) + "\n")
	}
	for i, m := range list {
		if i == 0 || list[i-1].name != m.name {
			if m.help != "" {
				b.WriteString("# HELP " + m.name + " " + m.help + "\n")
			}
			b.WriteString("# TYPE " + m.name + " " + string(m.kind) + "\n")
		}
		if m.kind != summed && m.kind != bucketed {
			line(m.name, m.labels, m.value)
			continue
		}
		for _, upTo := range m.buckets {
			bound := label{"le", strconv.FormatFloat(upTo.seconds, 'g', -1, 64)}
			line(m.name+"_bucket", append(slices.Clip(m.labels), bound), float64(upTo.count))
		}
		for i, q := range m.quantiles {
			if m.kind == summed && m.count > 0 {
				line(m.name, append(slices.Clip(m.labels), label{"quantile", ranks[i]}), q)
			}
		}
		line(m.name+"_sum", m.labels, m.value)
		line(m.name+"_count", m.labels, float64(m.count))
	}
	return b.Bytes()
}

var labelText = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

// zooKeeperMetrics returns ZooKeeper's own metrics in the form that ZooKeeper's
// Prometheus exporter uses: durations are in milliseconds, and a per-namespace
// metric has the namespace in the label "key" (OP-21).
func zooKeeperMetrics(ctx context.Context, z ZooKeeper) (list []metric) {
	for name, value := range z.Figures(ctx) {
		m := metric{name: name, kind: untyped}
		switch v := value.(type) {
		case int64:
			m.value = float64(v)
		case float64:
			m.value = v
		case zk.Summary[time.Duration]:
			m = summarize(m, v, float64(time.Millisecond))
		case zk.Summary[int64]:
			m = summarize(m, v, 1)
		case map[string]int64:
			for _, key := range slices.Sorted(maps.Keys(v)) {
				list = append(list, metric{
					name: name, kind: untyped, labels: []label{{"key", key}}, value: float64(v[key]),
				})
			}
			continue
		case map[string]zk.Summary[int64]:
			for _, key := range slices.Sorted(maps.Keys(v)) {
				list = append(list, summarize(metric{name: name, labels: []label{{"key", key}}}, v[key], 1))
			}
			continue
		default: // a text value, which cannot be a metric
			continue
		}
		list = append(list, m)
	}
	return list
}
