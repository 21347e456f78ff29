// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/zk/zk/internal/wait"
)

// Warning names something that needs an operator, although the member serves.
type Warning struct {
	About  string // "address", "certificate", "clock", "expiry", "load", "sequence" or "space"
	Detail string // for people; it says what was found, and what to do
}

const (
	maxTimeAhead      = time.Minute
	maxExpiryLag      = 5 * time.Second
	maxBusyTime       = 5 * time.Second
	certificateNotice = 30 * 24 * time.Hour
	sightingLasts     = time.Hour

	upkeepEvery       = 5 * time.Second
	certificatesEvery = time.Minute
	certificatesWait  = time.Second
	warnAgainAfter    = time.Hour
)

// sighting is a znode that was found in some condition, and when.
type sighting struct {
	path string
	at   time.Time
}

// Warnings returns at most one warning about each of these:
//
//   - address: for 30 s this member has reached another only at a different address
//     than that one advertises. The leader checks all members, and they check it.
//   - certificate: one that this member shows to the others, or its CA, has less
//     than a fifth of its life left, and less than 30 days.
//   - clock: the ensemble's time is over a minute ahead of this member's clock.
//   - expiry: this member leads, and [Stats.ExpiryLag] is above 5 s.
//   - load: [Stats.SchedulingDelay] has been 50 ms or more for 5 s.
//   - sequence: within the last hour, one of ZooKeeper's clients has asked for a
//     sequence number of 8,000,000,000 or more. They get none of eleven digits.
//   - space: there is a [Stats.SpaceWarning].
//
// It does not block. The member also logs each warning once an hour.
func (m *Member) Warnings() (list []Warning) {
	warn := func(about, format string, args ...any) {
		list = append(list, Warning{about, fmt.Sprintf(format, args...)})
	}
	if detail := m.ensemble.Membership.WrongAddress(); detail != "" {
		warn("address", "%s", detail)
	}
	if c := firstToExpire(m.certificates.Load(), needsRenewal); c != nil {
		ends := "expires"
		if time.Now().After(c.NotAfter) {
			ends = "has expired"
		}
		warn("certificate", "the certificate %q %s at %s, and members cannot connect after that: renew it",
			certificateName(c), ends, c.NotAfter.UTC().Format(time.RFC3339))
	}
	if ahead := m.timeAhead(); ahead > maxTimeAhead {
		warn("clock", "the ensemble's time is %v ahead of this member's clock: correct the clock, "+
			`or see "The ensemble's time is ahead" in docs/troubleshooting.md`, ahead.Round(time.Second))
	}
	if lag := m.stats.ExpiryLag(); lag > maxExpiryLag {
		warn("expiry", "expired znodes have had a backlog for %v: look for a slow or overloaded member",
			lag.Round(time.Second))
	}
	if meter := m.ensemble.Load; meter.BusyFor() >= maxBusyTime {
		warn("load", "busy host: goroutines wait %v for a processor, so writes are slow and locks may be lost: "+
			`see "Share a process" in docs/deploy.md`, meter.Delay().Round(10*time.Millisecond))
	}
	if s := m.fsm.lowOnNumbers.Load(); s != nil && time.Since(s.at) < sightingLasts {
		warn("sequence", "a znode is running out of sequence numbers for ZooKeeper's clients, which get none above "+
			"9999999999: delete it while it has no children, and create it again. The log has its path")
	}
	if detail := m.ensemble.Space.Warning(); detail != "" {
		warn("space", "%s", detail)
	}
	return list
}

// timeAhead returns by how much the ensemble's time is ahead of this member's clock.
// A member that is catching up knows only an old time, so being behind counts as 0.
func (m *Member) timeAhead() time.Duration {
	if m.ClusterID() == "" {
		return 0
	}
	return max(time.UnixMilli(m.replica.Now()).Sub(m.cfg.Now()), 0)
}

// needsRenewal is true later than tools renew a certificate, so only a failed
// renewal causes a warning.
func needsRenewal(c *x509.Certificate) bool {
	return time.Until(c.NotAfter) < min(c.NotAfter.Sub(c.NotBefore)/5, certificateNotice)
}

// firstToExpire returns nil if no certificate matches. list may be nil.
func firstToExpire(list *[]*x509.Certificate, matches func(*x509.Certificate) bool) (first *x509.Certificate) {
	if list == nil {
		return nil
	}
	for _, c := range *list {
		if matches(c) && (first == nil || c.NotAfter.Before(first.NotAfter)) {
			first = c
		}
	}
	return first
}

// certificateEnd returns Stats.CertificateEnd.
func (m *Member) certificateEnd() time.Time {
	if c := firstToExpire(m.certificates.Load(), func(*x509.Certificate) bool { return true }); c != nil {
		return c.NotAfter
	}
	return time.Time{}
}

func certificateName(c *x509.Certificate) string {
	switch {
	case len(c.DNSNames) > 0:
		return c.DNSNames[0]
	case len(c.URIs) > 0:
		return c.URIs[0].String()
	}
	return c.Subject.CommonName
}

// certified is a Transport that knows its own certificates.
type certified interface {
	Certificates(context.Context) []*x509.Certificate
}

// startUpkeep returns once the certificates are known. It waits only briefly, because
// the program may be unable to supply one until Open has returned.
func (m *Member) startUpkeep(ctx context.Context) {
	ctx, known := context.WithTimeout(ctx, certificatesWait)
	defer known()
	m.ensemble.Life.Spawn(func() {
		m.readCertificates()
		known()
		m.keepUp()
	})
	<-ctx.Done()
}

func (m *Member) readCertificates() {
	if m.certified != nil {
		if list := m.certified.Certificates(m.ensemble.Life.Context()); list != nil {
			m.certificates.Store(&list)
		}
	}
}

// keepUp follows the certificates and logs the warnings until the member stops.
func (m *Member) keepUp() {
	ctx, read := m.ensemble.Life.Context(), time.Now()
	logged := map[string]time.Time{}
	for ok := true; ok; ok = wait.Tick(ctx, upkeepEvery) {
		if time.Since(read) >= certificatesEvery {
			read = time.Now()
			m.readCertificates()
		}
		for _, w := range m.Warnings() {
			if time.Since(logged[w.About]) >= warnAgainAfter {
				logged[w.About] = time.Now()
				m.logWarning(w)
			}
		}
	}
}

func (m *Member) logWarning(w Warning) {
	attrs := []any{"about", w.About, "detail", w.Detail}
	if w.About == "sequence" { // health checks need no login, so only the log names a znode
		attrs = append(attrs, "path", m.fsm.lowOnNumbers.Load().path)
	}
	m.log.Warn("attention needed", attrs...)
}
