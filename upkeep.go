// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/zk/zk/internal/util/wait"
)

// Warning describes a problem that needs an operator's attention, although the
// member is still working. [Member.Warnings] lists the possible problems.
type Warning struct {
	About  string // "address", "certificate", "clock", "expiry", "load", "sequence" or "space"
	Detail string // a human-readable text that says what was found and what to do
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

// sighting records the path of a znode on which a problem was noticed, and when
// it was noticed.
type sighting struct {
	path string
	at   time.Time
}

// Warnings returns the problems that currently need an operator's attention. It
// returns at most one warning for each of these values of [Warning.About]:
//
//   - "address": for 30 s, this member has been able to reach another member
//     only at an address other than the one which that member advertises. The
//     leader checks the addresses of all members, and the other members check
//     the leader's.
//   - "certificate": a certificate that this member presents to the other
//     members, or the certificate of its CA, is about to expire. It has less
//     than a fifth of its lifetime left, and also less than 30 days.
//   - "clock": the time on which the ensemble agrees is more than a minute
//     ahead of this member's clock.
//   - "expiry": this member is the leader and is behind with deleting expired
//     znodes, so that [Stats.ExpiryLag] is above 5 s.
//   - "load": the process is short of CPU time, so that [Stats.SchedulingDelay]
//     has been 50 ms or more for 5 s.
//   - "sequence": a znode is running out of sequence numbers for ZooKeeper
//     clients, which get numbers of at most ten digits. Within the last hour,
//     such a client has asked for a number of 8,000,000,000 or more.
//   - "space": [Stats.SpaceWarning] is not empty.
//
// Warnings does not block. The member also logs each warning once an hour.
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

// timeAhead returns how far the ensemble's time is ahead of this member's
// clock, or 0 if it is not ahead. A difference in the other direction does not
// prove that a clock is wrong, because the member may merely be catching up,
// and know only an old timestamp.
func (m *Member) timeAhead() time.Duration {
	now, ok := m.replica.ContinuedStamp()
	if !ok {
		return 0
	}
	return max(time.UnixMilli(now).Sub(m.cfg.Now()), 0)
}

// needsRenewal reports whether c expires so soon that the member should warn
// about it. Automatic tools renew a certificate before it gets this close to
// its expiry, so with such a tool, only a failed renewal causes a warning.
func needsRenewal(c *x509.Certificate) bool {
	return time.Until(c.NotAfter) < min(c.NotAfter.Sub(c.NotBefore)/5, certificateNotice)
}

// firstToExpire filters list with the given predicate, and returns the
// remaining certificate that expires first. It returns nil if no certificate
// remains, or if list is nil.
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

// certificateEnd returns the earliest expiry time of the transport's
// certificates, for Stats.CertificateEnd. It returns the zero time if no
// certificate is known.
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

// certified is implemented by a Transport that can list its own certificates,
// so that the member can warn before they expire.
type certified interface {
	Certificates(context.Context) []*x509.Certificate
}

// startUpkeep starts the goroutine that runs keepUp, and waits until that
// goroutine has read the transport's certificates for the first time. The wait
// is limited to certificatesWait, because the program may be unable to supply a
// certificate until Open has returned.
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

// keepUp periodically rereads the transport's certificates and logs the
// member's warnings, until the member stops.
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
	// The znode's path goes only into the log, and not into the warning's
	// Detail, because health checks show the Detail to unauthenticated callers.
	if w.About == "sequence" {
		attrs = append(attrs, "path", m.fsm.lowOnNumbers.Load().path)
	}
	m.log.Warn("attention needed", attrs...)
}
