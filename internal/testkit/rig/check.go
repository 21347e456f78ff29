// SPDX-License-Identifier: Apache-2.0

package rig

import (
	"errors"
	"fmt"
	"iter"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testkit"
)

// Wants ends the test unless err is each of the targets.
func Wants(t *testing.T, err error, targets ...error) {
	t.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Fatalf("error is %v, want %v", err, target)
		}
	}
}

// Next receives one event, and fails if none arrives in time.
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

// Eventually waits for a condition, a minute at most.
var Eventually = testkit.Poll(10*time.Millisecond, time.Minute)

// LastError runs through a sequence and returns its last error.
func LastError[T any](seq iter.Seq2[T, error]) (err error) {
	for _, e := range seq {
		err = e
	}
	return err
}

// Printed is an event as the traces write it: its number and its path, or the
// state that a session ended in.
func Printed(ev zk.Event) string {
	if ev.Type == zk.EventSession {
		return "session:" + ev.State.String()
	}
	return fmt.Sprintf("%d:%s", ev.Type, ev.Path)
}
