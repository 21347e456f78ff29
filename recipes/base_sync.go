// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"sync"

	"github.com/zk/zk/internal/wait"
)

// notifier wakes one waiting goroutine. If no goroutine is waiting, the
// notification is kept for the next one that waits. The zero value is ready for
// use.
type notifier struct {
	once sync.Once
	c    chan struct{}
}

func (b *notifier) notified() chan struct{} {
	b.once.Do(func() { b.c = make(chan struct{}, 1) })
	return b.c
}

func (b *notifier) notify() { wait.Signal(b.notified()) }

// noCopy makes go vet report copies of a struct that contains it. It has no
// fields, so that struct remains comparable.
type noCopy struct{}

func (*noCopy) Lock()   {}
func (*noCopy) Unlock() {}
