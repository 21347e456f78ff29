// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package bench

import "time"

// alarm uses Go's timers, which may be a millisecond late. That is enough for
// the tests, but not for BenchmarkZones.
type alarm struct{}

func newAlarm() (alarm, error) { return alarm{}, nil }

func (alarm) waitUntil(due time.Time) error {
	time.Sleep(time.Until(due))
	return nil
}

func (alarm) close() {}
