// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// has says whether the step, or a step of the multi, is such a one.
func (s step) has(such func(step) bool) bool { return such(s) || slices.ContainsFunc(s.multi, such) }

// allowances are the differences from ZooKeeper 3.8.0 that are meant, each with
// the rule that allows it. The same table, in words, is in
// docs/zookeeper/compatibility.md.
var allowances = []struct {
	id, rule string
	match    func(*difference) bool
}{
	{"watch-types", "WT-27", func(d *difference) bool {
		return d.what == "code" && (d.step.op == zkproto.OpCheckWatches || d.step.op == zkproto.OpRemoveWatches) &&
			(d.step.number == 4 || d.step.number == 5) && d.real.header.Code == zk.ErrMarshalling
	}},
	{"container-flags", "DM-22", func(d *difference) bool {
		return (d.what == "code" || d.what == "answer") && d.step.has(func(s step) bool {
			return s.op == zkproto.OpCreateContainer && s.flags >= 1 && s.flags <= 3
		})
	}},
	{"exists-needs-read", "DM-45", func(d *difference) bool {
		return d.what == "code" && d.step.op == zkproto.OpExists && d.real.header.Code == 0 &&
			d.our.header.Code == zk.ErrNoAuth
	}},
	{"check-watches-of-others", "WT-27", func(d *difference) bool {
		return d.what == "code" && d.step.op == zkproto.OpCheckWatches && d.real.header.Code == 0 &&
			d.our.header.Code == zk.ErrNoWatch
	}},
	{"check-watches-path", "WT-27", func(d *difference) bool {
		return d.what == "code" && d.step.op == zkproto.OpCheckWatches && d.real.header.Code == zk.ErrMarshalling &&
			zk.ValidPath(full("", d.step.path)) != nil
	}},
	{"multi-create-stat", "WP-31", func(d *difference) bool {
		return d.what == "answer" && d.step.op == zkproto.OpMulti && d.step.has(func(s step) bool {
			return s.op == zkproto.OpCreate2 || s.op == zkproto.OpCreateContainer && s.flags == 0
		})
	}},
	{"multi-ttl-flags", "WP-33", func(d *difference) bool {
		return d.what == "code" && slices.ContainsFunc(d.step.multi, func(s step) bool {
			return s.op != zkproto.OpCreateTTL && (s.flags == 5 || s.flags == 6)
		}) && d.our.header.Code == zk.ErrMarshalling
	}},
}
