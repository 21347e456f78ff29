// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/bytesize"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/wire"
)

// Limits holds the flags that limit the size of the tree and the resources that
// clients may use. In the fields that are counts, 0 means no limit.
type Limits struct {
	DataBytes                 bytesize.Size // with 0, only memory and disk limit the tree
	RequestBytes, QueuedBytes bytesize.Size // 0 selects the default of package wire
	Ephemerals, Watches       int
	Connections, PerAddress   int

	sessionTimeout time.Duration // for ZooKeeper's clients; with 0, they have the limit of the member
}

const (
	// anyNumber is the limit that stands for "no limit". It is more than fits
	// into memory, but small enough that sums do not overflow an int.
	anyNumber = 1 << 30

	// usualValue is the default of zk.Config.MaxValueSize, and largestValue is
	// its maximum.
	usualValue, largestValue = 1 << 20, 32 << 20

	// queuedWrites is the value for zk.Config.MaxQueuedBytes. It matches what
	// ZooKeeper can queue, which is 1,000 requests of the largest size.
	queuedWrites = 1000 << 20

	// restTimeout is the least default of zk.Config.MaxTimeout. ZooKeeper's 20
	// ticks are too short for a script that holds a lock over REST.
	restTimeout = time.Minute
)

func (f *Config) checkLimits() error {
	l := &f.Limits
	for _, o := range [...]struct {
		name        string
		value, most int64
	}{
		{"max-data-bytes", int64(l.DataBytes), math.MaxInt64},
		{"max-request-bytes", int64(l.RequestBytes), math.MaxInt32},
		{"max-queued-bytes", int64(l.QueuedBytes), math.MaxInt},
		{"max-ephemerals", int64(l.Ephemerals), anyNumber},
		{"max-watches", int64(l.Watches), anyNumber},
		{"max-connections", int64(l.Connections), math.MaxInt},
		{"max-connections-per-address", int64(l.PerAddress), math.MaxInt},
	} {
		if o.value < 0 {
			return exit.Usagef("--%s %d: it must not be negative", o.name, o.value)
		} else if o.value > o.most {
			return exit.Usagef("--%s %d: it must be at most %d", o.name, o.value, o.most)
		}
	}
	if l.RequestBytes > largestValue {
		f.warnings = append(f.warnings, fmt.Sprintf("requests may have %d bytes (--max-request-bytes, "+
			"jute.maxbuffer), but a value or a transaction of more than 32 MiB is refused", l.RequestBytes))
	}
	return nil
}

// limitMember sets the limits that the member enforces.
func (l *Limits) limitMember(cfg *zk.Config) {
	cfg.MaxDataBytes, cfg.MaxQueuedBytes = int64(l.DataBytes), queuedWrites
	cfg.MaxEphemerals = cmp.Or(l.Ephemerals, anyNumber)
	cfg.MaxValueSize = int(min(max(l.RequestBytes, usualValue), largestValue))
	cfg.ZooKeeperLimits = true
}

// forPort returns the limits that the client port enforces.
func (l *Limits) forPort() wire.Limits {
	return wire.Limits{
		Frame: int(l.RequestBytes), Queued: int(l.QueuedBytes), Watches: cmp.Or(l.Watches, anyNumber),
		Connections: cmp.Or(l.Connections, -1), PerAddress: cmp.Or(l.PerAddress, -1), SessionTimeout: l.sessionTimeout,
	}
}

// readLimits fills in the limits that can be set in a zoo.cfg.
func (r *zooReader) readLimits() {
	l := &r.f.Limits
	if n, ok := r.takeInt("maxClientCnxns", "max-connections-per-address", 0); ok {
		l.PerAddress = n
	}
	if n, ok := r.takeInt("maxCnxns", "max-connections", 0); ok {
		l.Connections = n
	}
	if s, ok := r.takeFor("jute.maxbuffer", "max-request-bytes"); ok {
		if err := l.RequestBytes.Set(s.Value); err != nil {
			r.fail(s.Errorf("%v", err))
		} else if l.RequestBytes <= 0 || l.RequestBytes > math.MaxInt32 {
			r.fail(s.Errorf("it must be from 1 to %d", math.MaxInt32))
		}
	}
}
