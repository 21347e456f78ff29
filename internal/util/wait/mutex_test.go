// SPDX-License-Identifier: Apache-2.0

package wait

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestMutexLetsAWaiterGiveUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Mutex
		brief, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if !m.TryLock() {
			t.Fatal("TryLock of a new mutex = false, want true")
		}
		if m.TryLock() {
			t.Fatal("TryLock of a locked mutex = true, want false")
		}
		if err := m.Lock(brief); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("Lock of a locked mutex = %v, want the context's error", err)
		}
		time.AfterFunc(time.Second, m.Unlock)
		if err := m.Lock(t.Context()); err != nil {
			t.Fatalf("Lock of a mutex that is freed later = %v, want nil", err)
		}
		m.Unlock()
		if err := m.Lock(brief); err != nil {
			t.Fatalf("Lock of a free mutex with an expired context = %v, want nil", err)
		}
	})
}
