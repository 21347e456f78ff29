// SPDX-License-Identifier: Apache-2.0

package logging

import (
	"log/slog"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// output calls before for each record.
type output struct {
	strings.Builder
	before func()
}

func (o *output) Write(b []byte) (int, error) {
	o.before()
	return o.Builder.Write(b)
}

var bare = &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey || a.Key == slog.LevelKey {
		return slog.Attr{}
	}
	return a
}}

func (o *output) text() *slog.Logger { return slog.New(slog.NewTextHandler(o, bare)) }
func (o *output) json() *slog.Logger { return slog.New(slog.NewJSONHandler(o, bare)) }

func (o *output) want(t *testing.T, want string) {
	t.Helper()
	if got := o.String(); got != want {
		t.Errorf("the log has\n%swant\n%s", got, want)
	}
}

func TestQuickHandlerHasRecordWhenCallReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &output{before: func() { time.Sleep(maxWait / 2) }}
		Quiet(o.text()).With("a", 1).WithGroup("g").Info("m", "b", 2)
		o.want(t, "msg=m a=1 g.b=2\n")
	})
}

func TestSlowHandlerGetsAllRecordsAsTheyWereLogged(t *testing.T) {
	write := func(l *slog.Logger) {
		l.Info("first")
		counts, data := map[string]int{}, []byte("a")
		for i := range 20 {
			synctest.Wait()
			counts["n"]++
			data[0]++
			l.Info("m", "i", i, "data", data, slog.Group("g", "counts", counts),
				"addr", netip.IPv6Loopback(), "nil", (*netip.Addr)(nil))
		}
	}
	for _, format := range []func(*output) *slog.Logger{(*output).text, (*output).json} {
		synctest.Test(t, func(t *testing.T) {
			plain, slow := &output{before: func() {}}, &output{before: func() { time.Sleep(3 * maxWait) }}
			write(format(plain))
			l := Queued(format(slow), 4)
			write(l)
			Flush(l)
			slow.want(t, plain.String())
		})
	}
}

func TestBlockedHandlerDelaysCallersOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unblock := make(chan struct{})
		o := &output{before: func() { <-unblock }}
		l, began := Queued(o.text(), 3), time.Now()
		for i := range 3 {
			l.Info("m", "i", i)
		}
		if took := time.Since(began); took != maxWait {
			t.Errorf("filling the queue took %v, want %v", took, maxWait)
		}
		for range 100 {
			l.Info("too many")
		}
		Flush(l)
		if took := time.Since(began); took != stuckAfter {
			t.Errorf("all calls took %v, want %v", took, stuckAfter)
		}
		close(unblock)
		synctest.Wait()
		l.Info("after")
		o.want(t, "msg=m i=0\nmsg=m i=1\nmsg=m i=2\n"+
			"msg=\"log records were dropped: the handler was blocked\" records=100\nmsg=after\n")
	})
}

func TestLogSurvivesHandlerThatDoesNotReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := new(output)
		l := Quiet(o.text())
		for _, o.before = range []func(){func() { panic("bug") }, runtime.Goexit, func() {}} {
			l.Info("m")
		}
		o.want(t, "msg=m\n")
	})
}

func TestDirectLoggerSurvivesAPanic(t *testing.T) {
	o := new(output)
	l := Direct(Quiet(o.text()).With("a", 1)).With("b", 2)
	for _, o.before = range []func(){func() { panic("bug") }, func() {}} {
		l.Info("m")
	}
	o.want(t, "msg=m a=1 b=2\n")
}

func TestCallersWaitForAHandlerThatKeepsWorking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &output{before: func() { time.Sleep(maxWait / 2) }}
		l := Quiet(o.text())
		var callers sync.WaitGroup
		for range 100 {
			callers.Go(func() { l.Info("m") })
		}
		callers.Wait()
		o.want(t, strings.Repeat("msg=m\n", 100))
	})
}

func TestDrainWaitsForAllOfASlowHandlersBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &output{before: func() { time.Sleep(stuckAfter / 2) }}
		l := Quiet(o.text())
		for range 100 {
			l.Info("m")
		}
		Drain(t.Context(), l)
		o.want(t, strings.Repeat("msg=m\n", 100))
	})
}
