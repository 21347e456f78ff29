// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
)

// expiring returns n creates of sequential znodes with a TTL.
func expiring(n int, ttl time.Duration) (ops []zk.Op) {
	for range n {
		ops = append(ops, zk.OpCreate("/ttl-", nil, zk.Sequential).WithTTL(ttl))
	}
	return ops
}

// wantsLifetime creates a TTL znode, calls meanwhile, and fails unless the znode
// goes within a second of its time.
func wantsLifetime(t *testing.T, ctx context.Context, s *zk.Session, ttl time.Duration, meanwhile func()) {
	t.Helper()
	began := time.Now()
	made, err := s.Txn(ctx, expiring(1, ttl)...)
	must(t, err)
	_, _, gone, err := s.GetW(ctx, made[0].Path)
	must(t, err)
	meanwhile()
	ev := <-gone
	if late := time.Since(began) - ttl; ev.Type != zk.EventDeleted || late < 0 || late > time.Second {
		t.Errorf("got %v, %v late, want a deletion within a second", ev, late)
	}
}

// wantsWarning fails unless Health has a warning with text, or none for "".
func wantsWarning(t *testing.T, ctx context.Context, m *zk.Member, text string) {
	t.Helper()
	if w := m.Health(ctx).Warning; (w == nil) != (text == "") || !strings.Contains(fmt.Sprint(w), text) {
		t.Errorf("the warning is %v, want %q", w, text)
	}
}

// attention counts the warnings in a log.
type attention struct{ atomic.Int64 }

func (a *attention) Write(p []byte) (int, error) {
	a.Add(int64(strings.Count(string(p), "attention needed")))
	return len(p), nil
}

func TestTTLIsPunctualAcrossLeadersAndWrongClocks(t *testing.T) {
	var wrong atomic.Int64
	var logged attention
	base := zk.Config{
		Now:    func() time.Time { return time.Now().Add(time.Duration(wrong.Load())) },
		Logger: slog.New(slog.NewTextHandler(&logged, nil)),
	}
	rig.Bubble(t, 4, zktest.Config{Base: base, NonVoters: 1}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const year = 365 * 24 * time.Hour
		m := c.Member(3)
		s := rig.Session(t, ctx, m)
		idleThenFailOver := func() {
			time.Sleep(8 * time.Second)
			must(t, c.Member(rig.Leader(t, ctx, c)).TransferLeadership(ctx, ""))
		}
		day, err := s.Txn(ctx, expiring(1, 24*time.Hour)...)
		must(t, err)
		wantsLifetime(t, ctx, s, 15*time.Second, idleThenFailOver)
		wantsWarning(t, ctx, m, "")
		wantsLifetime(t, ctx, s, 15*time.Second, func() {
			wrong.Store(int64(year))
			time.Sleep(5 * time.Second)
			if ahead := time.Until(s.Now()); ahead < year-time.Second {
				t.Errorf("an idle member is %v ahead, want it to know of the jump", ahead)
			}
			wrong.Store(0)
		})
		wantsLifetime(t, ctx, s, 15*time.Second, idleThenFailOver)
		wantsWarning(t, ctx, m, "8760h0m0s ahead")
		if _, _, err := s.Get(ctx, day[0].Path); err != nil || logged.Load() != 4 {
			t.Errorf("got %v and %d log lines, want the older znode, and a line from each member", err, logged.Load())
		}
	})
}

// With slow disks each commit takes a full batch from every member. The leader has
// only one batch of its own to match them all.
func TestExpiryKeepsUpWithAllMembers(t *testing.T) {
	testsize.LongOnly(t, "it creates several hundred thousand znodes")
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var writers sync.WaitGroup
		end := time.Now().Add(4 * time.Second)
		for i := range 24 {
			s := rig.Session(t, ctx, c.Member(i%3))
			writers.Go(func() {
				for time.Now().Before(end) {
					if _, err := s.Txn(ctx, expiring(500, time.Millisecond)...); err != nil {
						t.Error(err)
						return
					}
				}
			})
			c.SlowDisk(i%3, 50*time.Millisecond)
		}
		writers.Wait()
		if st := c.Member(rig.Leader(t, ctx, c)).Stats(); int64(st.Znodes) > st.TTLCreated/4 {
			t.Errorf("%d of %d znodes are left, want at most those of the last second", st.Znodes, st.TTLCreated)
		}
	})
}

func TestExpiryBacklogIsReported(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		_, err := rig.Session(t, ctx, m).Txn(ctx, expiring(1000, time.Second)...)
		must(t, err)
		c.StallDisk(0, 8*time.Second)
		time.Sleep(7 * time.Second)
		wantsWarning(t, ctx, m, "backlog for 6s")
		time.Sleep(3 * time.Second)
		if st := m.Stats(); st.ExpiryLag != 0 || st.TTLReaped != 1000 {
			t.Errorf("the lag is %v after %d deletions, want 0 after 1000", st.ExpiryLag, st.TTLReaped)
		}
	})
}

// certifiedTransport claims to have a certificate.
type certifiedTransport struct {
	zk.Transport
	cert *atomic.Pointer[x509.Certificate]
}

func (c certifiedTransport) Certificates(context.Context) []*x509.Certificate {
	time.Sleep(10 * time.Millisecond) // as for a handshake
	return []*x509.Certificate{c.cert.Load()}
}

func TestMemberWarnsBeforeItsCertificateExpires(t *testing.T) {
	var cert atomic.Pointer[x509.Certificate]
	renew := func() {
		cert.Store(&x509.Certificate{DNSNames: []string{"m0"}, NotBefore: time.Now(), NotAfter: time.Now().Add(100 * time.Second)})
	}
	configure := func(_ int, cfg *zk.Config) {
		renew()
		cfg.Transport = certifiedTransport{cfg.Transport, &cert}
	}
	rig.Bubble(t, 1, zktest.Config{Configure: configure}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m, end := c.Member(0), cert.Load().NotAfter
		time.Sleep(time.Until(end) - 21*time.Second)
		wantsWarning(t, ctx, m, "")
		time.Sleep(2 * time.Second)
		wantsWarning(t, ctx, m, `"m0" expires`)
		time.Sleep(20 * time.Second)
		wantsWarning(t, ctx, m, `"m0" has expired`)
		renew()
		time.Sleep(time.Minute)
		wantsWarning(t, ctx, m, "")
		if got, want := m.Stats().CertificateEnd, cert.Load().NotAfter; !got.Equal(want) {
			t.Errorf("CertificateEnd is %v, want %v", got, want)
		}
	})
}

func TestCertificateIsKnownWhenOpenReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cert atomic.Pointer[x509.Certificate]
		cert.Store(&x509.Certificate{NotAfter: time.Now().Add(-time.Hour)})
		host := certifiedTransport{memnet.New(1).Host("a"), &cert}
		m, err := zk.Open(t.Context(), zk.Config{ID: "a", Advertise: "a", Transport: host, Logger: slog.New(slog.DiscardHandler)})
		must(t, err)
		defer m.Close()
		if got := m.Warnings(); len(got) != 1 || got[0].About != "certificate" {
			t.Errorf("got %v, want a warning about the certificate", got)
		}
	})
}

// clocked is an ensemble of three whose wall clocks can be set.
type clocked struct {
	*zktest.Cluster
	t     *testing.T
	ctx   context.Context
	wrong atomic.Int64
}

func withClocks(t *testing.T, fn func(c *clocked)) {
	c := &clocked{}
	base := zk.Config{Now: func() time.Time { return time.Now().Add(time.Duration(c.wrong.Load())) }}
	rig.Bubble(t, 3, zktest.Config{Base: base}, func(t *testing.T, ctx context.Context, cluster *zktest.Cluster) {
		c.Cluster, c.t, c.ctx = cluster, t, ctx
		fn(c)
	})
}

func (c *clocked) session() *zk.Session { return rig.Session(c.t, c.ctx, c.Member(0)) }

// set makes the clocks wrong by each of these in turn, for long enough to be noticed.
func (c *clocked) set(wrong ...time.Duration) {
	for _, d := range wrong {
		c.wrong.Store(int64(d))
		time.Sleep(3 * time.Second)
	}
}

func (c *clocked) failOver() {
	must(c.t, c.Member(rig.Leader(c.t, c.ctx, c.Cluster)).TransferLeadership(c.ctx, ""))
}

// restart stops members for a while, after which the clocks are off by wrong.
func (c *clocked) restart(down, wrong time.Duration, members ...int) {
	for _, i := range members {
		must(c.t, c.Crash(i))
	}
	time.Sleep(down)
	c.wrong.Store(int64(wrong))
	for _, i := range members {
		must(c.t, c.Restart(c.ctx, i))
	}
	must(c.t, c.Quiesce(c.ctx))
}

func TestLaterLeadersKnowHowTheClocksHaveJumped(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	const ttl = 30 * time.Second
	for name, meanwhile := range map[string]func(c *clocked){
		"ahead":                    func(c *clocked) { c.set(time.Hour) },
		"ahead twice":              func(c *clocked) { c.set(time.Hour, 0, 2*time.Hour) },
		"ahead by less than a TTL": func(c *clocked) { c.set(4*time.Second, 0) },
		"behind":                   func(c *clocked) { c.set(0, -4*time.Second) },
		"ahead since a start":      func(c *clocked) { c.restart(0, time.Hour, 0, 1, 2) },
		"ahead at a start": func(c *clocked) {
			c.restart(0, time.Hour, 0, 1, 2)
			c.restart(0, 0, 0, 1, 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withClocks(t, func(c *clocked) {
				time.Sleep(time.Second)
				began := time.Now()
				made, err := c.session().Txn(c.ctx, expiring(1, ttl)...)
				must(c.t, err)
				meanwhile(c)
				c.failOver()
				_, _, gone, err := c.session().GetW(c.ctx, made[0].Path)
				must(c.t, err)
				<-gone
				if late := time.Since(began) - ttl; late < 0 || late > time.Second {
					c.t.Errorf("it goes %v late, want it within a second", late)
				}
			})
		})
	}
}

func TestTTLPausesOnlyWhileAllAreDown(t *testing.T) {
	const ttl, idle, down = 80 * time.Second, 61 * time.Second, 10 * time.Second
	for name, row := range map[string]struct {
		stopped     []int
		least, most time.Duration
	}{
		"all":      {[]int{0, 1, 2}, down, 2*down - time.Second}, // an election may need several rounds
		"a quorum": {[]int{1, 2}, 0, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withClocks(t, func(c *clocked) {
				s, began := c.session(), time.Now()
				_, err := s.Txn(c.ctx, zk.OpCreate("/ttl", nil, zk.Persistent).WithTTL(ttl), zk.OpCreate("/ttl/child", nil, zk.Persistent))
				must(c.t, err)
				time.Sleep(idle)
				c.restart(down, 0, row.stopped...)
				c.failOver()
				s = c.session()
				_, _, gone, err := s.GetW(c.ctx, "/ttl")
				must(c.t, err)
				must(c.t, s.Delete(c.ctx, "/ttl/child", zk.AnyVersion))
				<-gone
				if late := time.Since(began) - ttl; late < row.least || late > row.most {
					c.t.Errorf("it goes %v late, want %v to %v", late, row.least, row.most)
				}
			})
		})
	}
}

func TestCloseKeepsTheIdleTime(t *testing.T) {
	const ttl = 40 * time.Second
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		began := time.Now()
		made, err := rig.Session(t, ctx, c.Member(0)).Txn(ctx, expiring(1, ttl)...)
		must(t, err)
		time.Sleep(ttl / 2)
		must(t, errors.Join(c.Member(0).Close(), c.Crash(0), c.Restart(ctx, 0)))
		_, _, gone, err := rig.Session(t, ctx, c.Member(0)).GetW(ctx, made[0].Path)
		must(t, err)
		<-gone
		if late := time.Since(began) - ttl; late < 0 || late > time.Second {
			t.Errorf("it goes %v late, want up to 1 s", late)
		}
	})
}

func TestIdleTimeOutlastsARestartOfAll(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	const ttl, idle = 80 * time.Second, 62 * time.Second // a crash loses the time since the last full minute
	restarts := map[string]func(c *clocked){
		"with clocks that are behind": func(c *clocked) {
			time.Sleep(idle)
			c.restart(0, -time.Hour, 0, 1, 2)
		},
	}
	for i := range 3 { // one of them wins the election
		restarts["long after "+zktest.Name(i)+" has stopped"] = func(c *clocked) {
			must(c.t, c.Crash(i))
			time.Sleep(idle)
			must(c.t, c.Crash((i+1)%3))
			must(c.t, c.Crash((i+2)%3))
			for k := range 3 {
				must(c.t, c.Restart(c.ctx, (i+k)%3))
			}
		}
	}
	for name, restart := range restarts {
		t.Run(name, func(t *testing.T) {
			withClocks(t, func(c *clocked) {
				s, began := c.session(), time.Now()
				made, err := s.Txn(c.ctx, expiring(1, ttl)...)
				must(c.t, err)
				restart(c)
				_, _, gone, err := c.session().GetW(c.ctx, made[0].Path)
				must(c.t, err)
				<-gone
				if late := time.Since(began) - ttl; late < 0 || late > 4*time.Second {
					c.t.Errorf("it goes %v late, want up to 4 s", late)
				}
			})
		})
	}
}

func TestTimeKeepsItsPaceThroughAnOutage(t *testing.T) {
	for name, row := range map[string]struct {
		clocks  []time.Duration
		stopped []int
		ahead   time.Duration
	}{
		"of all":                       {[]time.Duration{time.Hour, 0}, []int{0, 1, 2}, time.Hour},
		"of a quorum":                  {[]time.Duration{time.Hour, 0}, []int{1, 2}, time.Hour},
		"longer than the difference":   {[]time.Duration{10 * time.Second, 0}, []int{1, 2}, 10 * time.Second},
		"in which slow clocks are set": {[]time.Duration{-time.Hour}, []int{0, 1, 2}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withClocks(t, func(c *clocked) {
				c.set(row.clocks...)
				c.restart(20*time.Second, 0, row.stopped...)
				s := c.session()
				for _, at := range []time.Time{rig.Create(c.t, c.ctx, s, "/n", zk.Persistent).Stat.Ctime, s.Now()} {
					if got := time.Until(at); (got - row.ahead).Abs() > time.Second {
						c.t.Errorf("the time is %v ahead, want %v", got, row.ahead)
					}
				}
			})
		})
	}
}

func TestRestoredTTLKeepsItsAgeUnderTheNextLeader(t *testing.T) {
	withClocks(t, func(c *clocked) {
		made, err := c.session().Txn(c.ctx, expiring(1, time.Minute)...)
		must(c.t, err)
		var backup strings.Builder
		_, err = c.Member(0).Backup(c.ctx, &backup)
		must(c.t, err)
		c.set(time.Hour)
		must(c.t, c.Member(0).Restore(c.ctx, strings.NewReader(backup.String())))
		c.failOver()
		for _, want := range []bool{true, false} {
			time.Sleep(31 * time.Second)
			if _, got, err := c.session().Exists(c.ctx, made[0].Path); got != want || err != nil {
				c.t.Errorf("it exists: %t, %v, want %t", got, err, want)
			}
		}
	})
}
