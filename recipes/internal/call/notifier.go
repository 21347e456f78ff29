// SPDX-License-Identifier: Apache-2.0

package call

import (
	"sync"

	"github.com/zk/zk/internal/util/wait"
)

// Notifier wakes one waiting goroutine. If no goroutine is waiting, the
// notification is kept for the next one that waits. The zero value is ready for
// use.
type Notifier struct {
	once sync.Once
	c    chan struct{}
}

func (b *Notifier) Notified() chan struct{} {
	b.once.Do(func() { b.c = make(chan struct{}, 1) })
	return b.c
}

func (b *Notifier) Notify() { wait.Signal(b.Notified()) }
