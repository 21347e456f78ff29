// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/dustin/go-humanize"
)

var (
	readingSystems = flag.String("reading.systems", "zk,zk's clients,zk's port,ZooKeeper,etcd's clients", "the columns of BenchmarkReading")
	readingRows    = flag.String("reading.rows", "", "a regular expression that selects the rows of BenchmarkReading")
	readingChart   = flag.String("reading.chart", "", "a file for BenchmarkReading's SVG chart of throughput against the share of reads")
)

// shareWorkloads are the points of the chart.
var shareWorkloads = []workload{
	{name: "calls a second, 1 KiB, 64 callers: 0 % reads", op: "mix", callers: 64, znodes: 1000, bytes: 1 << 10},
	{name: "50 % reads", op: "mix", reads: 50, callers: 64, znodes: 1000, bytes: 1 << 10},
	{name: "90 % reads", op: "mix", reads: 90, callers: 64, znodes: 1000, bytes: 1 << 10},
	{name: "100 % reads", op: "mix", reads: 100, callers: 64, znodes: 1000, bytes: 1 << 10},
}

// The last two rows would slow down the others: one leaves a large tree behind, and one makes Java shrink its heap.
var readingWorkloads = slices.Concat(shareWorkloads, []workload{
	{name: "the same, 1,024 callers", op: "mix", reads: 100, callers: 1024, znodes: 1000, bytes: 1 << 10},
	{name: "reads of 16 KiB a second, 64 callers", op: "mix", reads: 100, callers: 64, znodes: 64, bytes: 16 << 10},
	{name: "reads of 512 KiB a second, 1 caller", op: "mix", reads: 100, callers: 1, where: atLeader, znodes: 2, bytes: 512 << 10},
	{name: "`Children` of 10,000 a second, 1 caller", op: "children", callers: 1, where: atLeader, znodes: directorySize, bytes: 100},
	{name: "ms until 1,000 watchers have a value of 1 KiB", op: "watch", callers: 1000, znodes: 1, bytes: 1 << 10},
	{name: "ms to load a cache of 100,000 znodes", op: "load", znodes: 100_000, bytes: 100},
	{name: "kB that a session with a watch costs its server", op: "footprint", callers: 1000, znodes: 1, bytes: 1 << 10},
})

// hasRate reports whether the callers repeat their calls for a while.
func (w workload) hasRate() bool { return w.op == "mix" || w.op == "children" }

// BenchmarkReading measures reads, watches and caches on three servers of each system. A server answers reads from its own
// copy. The callers of "zk" are in the members, and the others in three more processes. All run on this machine, with
// fsync on, and take turns. A cell has the median of five rounds, its ratio to ZooKeeper's, and half the range of the rounds.
//
// Java's compiler first gets a minute of these workloads, and ZooKeeper repeats each row with a rate until that has stopped
// rising. Then every system has a round that does not count. The memory of ZooKeeper is only its heap, as jcmd counts it.
func BenchmarkReading(b *testing.B) {
	const rounds, while = 5, 500 * time.Millisecond
	selected, err := regexp.Compile(*readingRows)
	if err != nil {
		b.Fatal(err)
	}
	names := strings.Split(*readingSystems, ",")
	for _, name := range names {
		if !slices.Contains([]string{"zk", "zk's clients", "zk's port", "ZooKeeper", "etcd's clients"}, name) {
			b.Fatalf("-reading.systems has %q, want some of %s", name, flag.Lookup("reading.systems").DefValue)
		}
	}
	systems := lineup{tb: b, warmUpJava: (*contestant).warmUpJavaReads}.startAll(names)
	curves := make([]curve, len(systems))
	fmt.Print("\n| median (ratio to ZooKeeper) ± spread")
	for i, r := range systems {
		curves[i].name = r.name
		fmt.Print(" | ", r.name)
	}
	fmt.Printf(" |\n|---%s|\n", strings.Repeat("|--:", len(systems)))
	for _, w := range readingWorkloads {
		if !selected.MatchString(w.name) {
			continue
		}
		figures := readInTurns(b, w, rounds, while, systems)
		fmt.Print("| ", w.name)
		for i, r := range systems {
			fmt.Print(" | ", figures[r.name].spreadCell(figures["ZooKeeper"]))
			if slices.Contains(shareWorkloads, w) {
				curves[i].add(float64(w.reads), figures[r.name].median())
			}
		}
		fmt.Println(" |")
	}
	if *readingChart != "" {
		svg, err := drawChart(curves)
		if err == nil {
			err = os.WriteFile(*readingChart, svg, 0o644)
		}
		if err != nil {
			b.Fatal(err)
		}
	}
}

// warmUpJavaReads gives Java's compiler a minute of the workloads, without the last two.
func (r *contestant) warmUpJavaReads(tb testing.TB) {
	tb.Helper()
	some := readingWorkloads[:len(readingWorkloads)-2]
	for n, began := 0, time.Now(); time.Since(began) < time.Minute; n++ {
		w := some[n%len(some)]
		r.alone(tb, "fill", w, nil)
		r.measure(tb, w, n, 2*time.Second)
	}
}

// readInTurns returns the figures of the systems in a workload, by name.
func readInTurns(tb testing.TB, w workload, rounds int, while time.Duration, systems []*contestant) map[string]*score {
	tb.Helper()
	able := slices.DeleteFunc(slices.Clone(systems), func(r *contestant) bool { return w.op == "footprint" && r.memory == nil })
	scores := map[string]*score{}
	for _, r := range able {
		scores[r.name] = &score{}
		r.alone(tb, "fill", w, nil)
		if r.name == "ZooKeeper" && w.hasRate() {
			r.warmUp(tb, w)
		}
		r.measure(tb, w, 0, while)
	}
	for turn := range rounds {
		for _, r := range able {
			scores[r.name].rates = append(scores[r.name].rates, r.measure(tb, w, turn, while))
		}
	}
	return scores
}

// measure returns the figure of one round, in the unit of its row.
func (r *contestant) measure(tb testing.TB, w workload, turn int, while time.Duration) (figure float64) {
	tb.Helper()
	switch {
	case w.hasRate():
		_, tallies := r.run(tb, w, turn, while)
		for _, t := range tallies {
			figure += float64(t.Calls) / t.Counted.Seconds() // readers in a member never wait, so its timers are late
		}
	case w.op == "footprint":
		leader := max(r.leader(), 0)
		before := r.memory(leader)
		r.alone(tb, "watch", w, func() { figure = (r.memory(leader) - before) / float64(w.callers) / 1000 })
	default:
		figure = millis(r.alone(tb, w.op, w, nil))
	}
	return figure
}

// alone runs a job of serveAlone on the leader, or as its client. If ready is not nil, it runs once the sessions are open.
func (r *contestant) alone(tb testing.TB, op string, w workload, ready func()) (took time.Duration) {
	tb.Helper()
	leader := max(r.leader(), 0) // during an election any process will do
	p := r.all[leader]
	p.send(tb, job{Op: op, Callers: w.callers, Znodes: w.znodes, Bytes: w.bytes, Addr: r.addrs[leader]})
	awaitReady(tb, p.Process)
	if ready != nil {
		ready()
	}
	fmt.Fprintln(p.Stdin)
	p.result(tb, &took)
	return took
}

// spreadCell formats a score with its ratio to base, and half the range of its rounds. Either may be nil.
func (s *score) spreadCell(base *score) string {
	if s == nil {
		return ""
	}
	return fmt.Sprintf("%s ±%.0f %%", s.ratioCell(base), 50*(slices.Max(s.rates)-slices.Min(s.rates))/s.median())
}

// ratioCell formats the median of a score with its ratio to base, which may be nil.
func (s *score) ratioCell(base *score) string {
	cell := rounded(s.median(), 3)
	if base != nil && base != s {
		cell += " (" + rounded(s.median()/base.median(), 2) + ")"
	}
	return cell
}

// rounded formats a number with some significant digits, and commas between thousands.
func rounded(x float64, digits int) string {
	x, _ = strconv.ParseFloat(strconv.FormatFloat(x, 'g', digits, 64), 64)
	return humanize.Commaf(x)
}

func TestSpreadCell(t *testing.T) {
	s, base := &score{rates: []float64{13_000, 12_345, 10_531}}, &score{rates: []float64{4.567}}
	got := []string{s.spreadCell(base), base.spreadCell(base), s.spreadCell(nil), (*score)(nil).spreadCell(base)}
	if want := []string{"12,300 (2,700) ±10 %", "4.57 ±0 %", "12,300 ±10 %", ""}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Every row runs on every system that is started. A process fails if it reads something wrong.
func TestReadingWorkloadsMakeProgress(t *testing.T) {
	for _, r := range startContestants(t, "zk", "zk's clients", "zk's port", "etcd's clients") {
		for _, w := range readingWorkloads {
			w.callers, w.znodes = min(w.callers, 6), min(w.znodes, 150)
			r.alone(t, "fill", w, nil)
			switch {
			case w.hasRate():
				r.try(t, w, 0)
			case w.op != "footprint":
				if got := r.measure(t, w, 0, 0); got <= 0 {
					t.Errorf("%s, %s: got %v, want more than 0", r.name, w.name, got)
				}
			case r.memory != nil: // a few sessions are lost in the noise
				if got := r.memory(0); got < 512<<10 {
					t.Errorf("%s: got %v bytes in a server, want at least those of its largest znode", r.name, got)
				}
			}
		}
	}
}

func TestReadingJobsCheckWhatTheyRead(t *testing.T) {
	p, j := &member{m: openZK(t, 1)[0]}, job{Znodes: 1, Bytes: 100, Callers: 2}
	opened, err := p.connect(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	s, path := opened.(localReader), j.paths()[0]
	if err := j.fill(s); err != nil {
		t.Fatal(err)
	}
	mix := func(reads int) error {
		j.Reads = reads
		return j.mix()(s)
	}
	for name, wrong := range map[string][]byte{"another znode's value": j.value("/other"), "a short value": []byte(path)} {
		if err := s.set(path, wrong); err != nil {
			t.Fatal(err)
		}
		if mix(100) == nil {
			t.Errorf("a read accepts %s", name)
		}
		if _, err := j.load(s); err == nil {
			t.Errorf("a load accepts %s", name)
		}
		if _, err := j.openWatchers(t.Context(), p); err == nil {
			t.Errorf("watchers accept %s", name)
		}
		if wrote, read := mix(0), mix(100); wrote != nil || read != nil {
			t.Errorf("got %v and %v, want a mix without reads to write the right value", wrote, read)
		}
	}
	stale := &watchers{values: make(chan string, watchedWrites*j.Callers)}
	for range cap(stale.values) {
		stale.values <- string(j.value(path))
	}
	if _, err := j.notify(s, stale); err == nil {
		t.Error("watchers accept the value from before the write")
	}
	if err := s.create(j.directory(0) + "/extra"); err != nil {
		t.Fatal(err)
	}
	if j.list(s) == nil {
		t.Error("a list accepts an extra child")
	}
}
