// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"crypto/x509"
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

const metricsListing = "testdata/metrics.txt"

var update = flag.Bool("update", false, "write "+metricsListing+" anew")

// Users' dashboards and alerts depend on the name, type and labels of each metric,
// so a change of these must show in the diff.
func TestMetricsAreListed(t *testing.T) {
	scrape := scrapeEveryMetric(t)
	for _, name := range metricsInSource(t) {
		if !strings.Contains(scrape, "# TYPE "+name+" ") {
			t.Fatalf("the scrape lacks %s: make it appear in scrapeEveryMetric", name)
		}
	}
	now := listMetrics(scrape)
	if *update {
		must(t, os.WriteFile(metricsListing, []byte(strings.Join(now, "")), 0o666))
	}
	text, err := os.ReadFile(metricsListing)
	must(t, err)
	listed := slices.Collect(strings.Lines(string(text)))
	if diff := linesOnlyIn("- ", listed, now) + linesOnlyIn("+ ", now, listed); diff != "" {
		t.Errorf("the metrics are not what %s says:\n%sa line with - breaks users' dashboards; "+
			"if this is wanted: go test ./admin -run MetricsAreListed -update, and say it in CHANGELOG.md", metricsListing, diff)
	}
}

// certifiedTransport claims to have a certificate.
type certifiedTransport struct{ zk.Transport }

func (certifiedTransport) Certificates(context.Context) []*x509.Certificate {
	return []*x509.Certificate{{NotBefore: time.Now(), NotAfter: time.Now().Add(time.Hour)}}
}

// scrapeEveryMetric returns the metrics of a leader, with those that appear only
// sometimes. It has a certificate, a disk of known size, a schedule that has run,
// a lock, a Partitioner, a queue with a stuck job, and a slow follower.
func scrapeEveryMetric(t *testing.T) (scrape string) {
	cfg := zktest.Config{Configure: func(_ int, cfg *zk.Config) { cfg.Transport = certifiedTransport{cfg.Transport} }}
	rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		leader := rig.Leader(t, ctx, c)
		s := rig.Session(t, ctx, c.Member(leader))
		c.ResizeDisk(leader, 1<<30)
		runOnce(ctx, s, "/cron", nil)
		must(t, recipes.NewLock(s, "/lock").Do(ctx, func(context.Context, *recipes.Held) error { return nil }))

		defer runShards(ctx, recipes.NewPartitioner(s, "/shards", "a", []string{"0"}))()

		q, finish := recipes.NewQueue[string](s, "/queue"), make(chan struct{})
		must(t, q.PutAll(ctx, "quick", "stuck"))
		defer runUntilStopped(ctx, func(ctx context.Context) error {
			return q.Work(ctx, 1, recipes.Retry[string]{Timeout: time.Second}, func(_ context.Context, job *textJob) error {
				if job.Value == "stuck" {
					<-finish
				}
				return nil
			})
		})()
		defer close(finish)

		c.StallDisk((leader+1)%3, time.Minute)
		must(t, q.Put(ctx, "waiting")) // only a write shows that the disk is slow
		time.Sleep(10 * time.Second)   // simulated
		scrape = ask(&Handler{Member: c.Member(leader)}, "GET", "/metrics", "").wants(t, 200, "").body
	})
	return scrape
}

// metricsInSource returns the names of metrics that the package's source has as strings.
func metricsInSource(t *testing.T) (names []string) {
	files, err := filepath.Glob("*.go")
	must(t, err)
	quoted := regexp.MustCompile(`"(zk_[^" ]*)"`)
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		text, err := os.ReadFile(file)
		must(t, err)
		for _, m := range quoted.FindAllStringSubmatch(string(text), -1) {
			names = append(names, m[1])
		}
	}
	if len(names) == 0 {
		t.Fatal("the source names no metric")
	}
	return names
}

// listMetrics returns a sorted line for each metric of a scrape: its name, its type,
// and the names of its labels. It leaves out the labels that come with the type.
func listMetrics(scrape string) (lines []string) {
	labelName := regexp.MustCompile(`[{,](\w+)="`)
	nameAndType := ""
	for line := range strings.Lines(scrape) {
		if rest, ok := strings.CutPrefix(line, "# TYPE "); ok {
			nameAndType = strings.TrimSpace(rest)
		}
		if strings.HasPrefix(line, "#") {
			continue
		}
		words := []string{nameAndType}
		for _, m := range labelName.FindAllStringSubmatch(line, -1) {
			if m[1] != "le" && m[1] != "quantile" {
				words = append(words, m[1])
			}
		}
		lines = append(lines, strings.Join(words, " ")+"\n")
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}

// linesOnlyIn returns the lines that others lacks, each after a mark.
func linesOnlyIn(mark string, lines, others []string) (text string) {
	for _, line := range lines {
		if !slices.Contains(others, line) {
			text += mark + line
		}
	}
	return text
}
