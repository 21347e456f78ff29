// SPDX-License-Identifier: Apache-2.0

package zkprom

import (
	"bytes"
	"context"
	"io"
	"math"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// Source writes metrics in Prometheus' text format. zk's *admin.Handler
// implements it.
type Source interface {
	WriteMetrics(ctx context.Context, w io.Writer) error
}

// New returns a Prometheus collector that reads the current metrics from s at
// each scrape.
func New(s Source) prometheus.Collector { return collector{s} }

type collector struct{ from Source }

// collectTimeout limits how long the source may take to write its metrics.
const collectTimeout = 10 * time.Second

// Describe implements prometheus.Collector. It sends no descriptors, because
// the set of metrics depends on the member's current role.
func (c collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector. It parses the source's text output,
// and sends each metric in it.
func (c collector) Collect(to chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), collectTimeout)
	defer cancel()
	var text bytes.Buffer
	err := c.from.WriteMetrics(ctx, &text)
	families := map[string]*dto.MetricFamily{}
	if err == nil {
		parser := expfmt.NewTextParser(model.UTF8Validation)
		families, err = parser.TextToMetricFamilies(&text)
	}
	if err != nil {
		to <- prometheus.NewInvalidMetric(prometheus.NewDesc("zk_up", "Whether the member is running.", nil, nil), err)
		return
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			to <- metric(f, m)
		}
	}
}

func metric(f *dto.MetricFamily, m *dto.Metric) prometheus.Metric {
	var names, values []string
	for _, l := range m.GetLabel() {
		names, values = append(names, l.GetName()), append(values, l.GetValue())
	}
	desc := prometheus.NewDesc(f.GetName(), f.GetHelp(), slices.Clip(names), nil)
	var made prometheus.Metric
	var err error
	switch f.GetType() {
	case dto.MetricType_SUMMARY:
		quantiles := map[float64]float64{}
		for _, q := range m.GetSummary().GetQuantile() {
			quantiles[q.GetQuantile()] = q.GetValue()
		}
		made, err = prometheus.NewConstSummary(desc,
			m.GetSummary().GetSampleCount(), m.GetSummary().GetSampleSum(), quantiles, values...)
	case dto.MetricType_HISTOGRAM:
		h, buckets := m.GetHistogram(), map[float64]uint64{}
		for _, b := range h.GetBucket() {
			if !math.IsInf(b.GetUpperBound(), 1) { // the client library adds the +Inf bucket itself
				buckets[b.GetUpperBound()] = b.GetCumulativeCount()
			}
		}
		made, err = prometheus.NewConstHistogram(desc, h.GetSampleCount(), h.GetSampleSum(), buckets, values...)
	case dto.MetricType_COUNTER:
		made, err = prometheus.NewConstMetric(desc, prometheus.CounterValue, m.GetCounter().GetValue(), values...)
	case dto.MetricType_GAUGE:
		made, err = prometheus.NewConstMetric(desc, prometheus.GaugeValue, m.GetGauge().GetValue(), values...)
	default:
		made, err = prometheus.NewConstMetric(desc, prometheus.UntypedValue, m.GetUntyped().GetValue(), values...)
	}
	if err != nil {
		return prometheus.NewInvalidMetric(desc, err)
	}
	return made
}
