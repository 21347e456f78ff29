// SPDX-License-Identifier: Apache-2.0

package rig

import (
	"errors"
	"fmt"
	"iter"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
)

// Wants fails the test immediately unless err matches every one of the targets,
// as reported by [errors.Is].
func Wants(t *testing.T, err error, targets ...error) {
	t.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Fatalf("error is %v, want %v", err, target)
		}
	}
}

// Next returns the next event from ch. It fails the test if ch is closed, or if
// no event arrives within three minutes.
func Next(t *testing.T, ch <-chan zk.Event) zk.Event {
	t.Helper()
	select {
	case ev, ok := <-ch:
		if !ok {
			t.Fatal("closed without an event")
		}
		return ev
	case <-time.After(3 * time.Minute):
		t.Fatal("no event")
	}
	return zk.Event{}
}

// Eventually polls a condition until it is true, and fails the test if that
// takes more than a minute.
var Eventually = testkit.Poll(10*time.Millisecond, time.Minute)

// LastError iterates over all of seq, and returns the error that seq yielded
// last, which may be nil.
func LastError[T any](seq iter.Seq2[T, error]) (err error) {
	for _, e := range seq {
		err = e
	}
	return err
}

// Printed formats an event in the notation that tests use for expected events.
// An event on a znode is written as its numeric type and its path, as in
// "3:/a". A session event is written as "session:" followed by the session's
// state.
func Printed(ev zk.Event) string {
	if ev.Type == zk.EventSession {
		return "session:" + ev.State.String()
	}
	return fmt.Sprintf("%d:%s", ev.Type, ev.Path)
}
