// SPDX-License-Identifier: Apache-2.0

package interrupt

import (
	"context"
	"runtime"
	"syscall"
	"testing"
)

// Ctrl-C ends the writer of a script's pipe too, so zkctl may be at its end before it
// has noticed the signal. It must not report a success.
func TestReleaseLosesNoInterrupt(t *testing.T) {
	runtime.LockOSThread() // a thread has handled a signal to itself when the call returns
	defer runtime.UnlockOSThread()
	defer func() { command = life }()
	for range 100 {
		mu.Lock()
		command, stop = context.WithCancel(life)
		listen()
		mu.Unlock()
		if err := syscall.Tgkill(syscall.Getpid(), syscall.Gettid(), syscall.SIGINT); err != nil {
			t.Fatal(err)
		}
		Release()
		if Err() == nil {
			t.Fatal("the interrupt is lost")
		}
	}
}
