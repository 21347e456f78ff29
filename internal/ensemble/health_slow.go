// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/load"
)

// The leader finds the slow disks and links in its polls, and tells all members
// in the next. A member without a leader polls the voters itself.

// What can be slow about a member.
const (
	partDisk = "disk"
	partLink = "link"
)

const (
	// maxSlow bounds the findings in a report, and maxSlowDetail the text of each.
	maxSlow       = 16
	maxSlowDetail = 512

	// slowReportLasts is how long a report counts. It outlasts one lost poll.
	slowReportLasts = 3 * pollEvery
)

// Slow is a finding: the disk or the link of a member is slow, or does not work.
type Slow struct {
	ID     string
	Part   string // partDisk or partLink
	Detail string // a sentence that names both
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

// findings returns what a member's stats say is slow.
func (s serverStats) findings(id string) (list []Slow) {
	switch {
	case s.stalled:
		list = append(list, stalledDisk(id))
	case s.write >= slowWrite+load.Allowance(s.delay): // a burst slows writes before its first sample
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

// compactSlow sorts findings, and keeps the first for each part of a member.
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

// reportSlow replaces what this member knows of slow disks and links. If there are
// too many, it keeps those of the voters.
func (h *health) reportSlow(list []Slow) {
	list = compactSlow(list)
	if len(list) > maxSlow {
		ofObserver := func(s Slow) bool { return !h.node.isVoter(s.ID) }
		ofVoters := slices.DeleteFunc(slices.Clone(list), ofObserver)
		list = append(ofVoters, slices.DeleteFunc(list, func(s Slow) bool { return !ofObserver(s) })...)
	}
	h.slow.Store(&slowReport{time.Now(), list[:min(len(list), maxSlow)]})
}

// reportedSlow returns the last report, unless it is stale. The caller must not
// change the list.
func (h *health) reportedSlow() []Slow {
	if r := h.slow.Load(); r != nil && time.Since(r.at) < slowReportLasts {
		return r.list
	}
	return nil
}

// ownCondition returns the part of this member's stats that findings and works read.
// It may be called during the boot too.
func (h *health) ownCondition() serverStats {
	store := h.node.store
	return serverStats{
		write: h.writeTime(), stalled: h.diskStalled(), snapshotStalled: store.SnapshotStalled(),
		delay: h.node.load.Delay(), cut: h.cutLinks(), behind: max(h.node.lag(), h.writesLag()) >= MaxLag,
	}
}

// cutLinks returns the members that this one could not reach as the leader, and still cannot,
// although others can.
func (h *health) cutLinks() []string { return *cmp.Or(h.cut.Load(), new([]string)) }

// slowMembers returns the last report, with this member's own disk as it is now.
func (h *health) slowMembers() []Slow {
	id := h.node.cfg.ID
	others := slices.DeleteFunc(slices.Clone(h.reportedSlow()), func(s Slow) bool {
		return s.ID == id && s.Part == partDisk
	})
	return compactSlow(append(h.ownCondition().findings(id), others...))
}
