// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk/internal/platform/load"
	"github.com/zk/zk/internal/util/codec"
)

// This file keeps the report of which members have a slow disk or network link.
// The leader builds the report from one health poll, and sends it to all
// members with the next. A member that has no leader polls the voters itself.

// The parts of a member that can be reported as slow, in Slow.Part.
const (
	partDisk = "disk"
	partLink = "link"
)

const (
	// maxSlow limits the number of findings in a report, and maxSlowDetail
	// limits the length of each finding's text.
	maxSlow       = 16
	maxSlowDetail = 512

	// slowReportLasts is how long a report stays valid. It is long enough that
	// one lost poll does not make the report expire.
	slowReportLasts = 3 * pollEvery
)

// Slow is one finding of the health checks: a member's disk or network link is
// slow, or does not work at all.
type Slow struct {
	ID     string
	Part   string // partDisk or partLink
	Detail string // a sentence for logs and errors that names the member and the part
}

type slowReport struct {
	at   time.Time
	list []Slow
}

func stalledDisk(id string) Slow {
	return Slow{id, partDisk, fmt.Sprintf("the disk of %q is stalled", id)}
}

func cutLink(id, from string) Slow {
	return Slow{id, partLink, fmt.Sprintf("the link between %q and %q is cut, while others reach both", id, from)}
}

// findings returns the slow disk and the broken links that the stats of the
// member id show.
func (s serverStats) findings(id string) (list []Slow) {
	switch {
	case s.stalled:
		list = append(list, stalledDisk(id))
	// Allow for a busy host, because a burst of CPU load slows writes down
	// before the load has been measured.
	case s.write >= slowWrite+load.Allowance(s.delay):
		detail := fmt.Sprintf("the disk of %q takes %v for a write", id, s.write.Round(10*time.Millisecond))
		list = append(list, Slow{id, partDisk, detail})
	case s.snapshotStalled:
		list = append(list, Slow{id, partDisk, fmt.Sprintf("the disk of %q is slow to write a snapshot", id)})
	}
	for _, other := range s.cut {
		list = append(list, cutLink(other, id))
	}
	return list
}

// compactSlow sorts findings, and keeps only the first finding for each
// combination of member and part.
func compactSlow(list []Slow) []Slow {
	compare := func(a, b Slow) int { return cmp.Or(strings.Compare(a.Part, b.Part), strings.Compare(a.ID, b.ID)) }
	slices.SortStableFunc(list, compare)
	return slices.CompactFunc(list, func(a, b Slow) bool { return compare(a, b) == 0 })
}

func describeSlow(list []Slow) string {
	var details []string
	for _, s := range list {
		details = append(details, s.Detail)
	}
	return strings.Join(details, "; ")
}

func appendSlow(b []byte, list []Slow) []byte {
	b = codec.AppendUvarint(b, uint64(len(list)))
	for _, s := range list {
		b = codec.AppendString(codec.AppendString(codec.AppendString(b, s.ID), s.Part), s.Detail)
	}
	return b
}

func readSlow(r *codec.Reader) (list []Slow) {
	for range min(r.Count(3), maxSlow) {
		s := Slow{r.String(), r.String(), r.String()}
		if r.Err() == nil && len(s.Detail) <= maxSlowDetail {
			list = append(list, s)
		}
	}
	return list
}

// reportSlow replaces this member's report of slow disks and links with list.
// If there are more than maxSlow findings, those about voters are kept in
// preference to those about observers.
func (h *health) reportSlow(list []Slow) {
	list = compactSlow(list)
	if len(list) > maxSlow {
		ofObserver := func(s Slow) bool { return !h.node.isVoter(s.ID) }
		ofVoters := slices.DeleteFunc(slices.Clone(list), ofObserver)
		list = append(ofVoters, slices.DeleteFunc(list, func(s Slow) bool { return !ofObserver(s) })...)
	}
	h.slow.Store(&slowReport{time.Now(), list[:min(len(list), maxSlow)]})
}

// reportedSlow returns the findings of the latest report, or nil if that report
// is older than slowReportLasts. The caller must not modify the result.
func (h *health) reportedSlow() []Slow {
	if r := h.slow.Load(); r != nil && time.Since(r.at) < slowReportLasts {
		return r.list
	}
	return nil
}

// ownCondition returns this member's stats with only the fields that
// serverStats.findings and serverStats.works need. It is safe to call while the
// member is still starting.
func (h *health) ownCondition() serverStats {
	store := h.node.store
	return serverStats{
		write: h.writeTime(), stalled: h.diskStalled(), snapshotStalled: store.SnapshotStalled(),
		delay: h.node.load.Delay(), cut: h.cutLinks(), behind: max(h.node.lag(), h.writesLag()) >= MaxLag,
	}
}

// cutLinks returns the members that this member could not reach while it was
// the leader and still cannot reach, although other members can reach them.
func (h *health) cutLinks() []string { return *cmp.Or(h.cut.Load(), new([]string)) }

// slowMembers returns the findings of the latest report, but replaces any
// finding about this member's own disk with the disk's current condition.
func (h *health) slowMembers() []Slow {
	id := h.node.cfg.ID
	others := slices.DeleteFunc(slices.Clone(h.reportedSlow()), func(s Slow) bool {
		return s.ID == id && s.Part == partDisk
	})
	return compactSlow(append(h.ownCondition().findings(id), others...))
}
