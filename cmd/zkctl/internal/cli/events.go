// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/spf13/cobra"
)

// eventPrinter prints watch events, for example for get -w. When zkctl runs a
// single command, that command blocks until its event arrives. In the shell,
// the command returns, and the event is printed in the background.
type eventPrinter struct {
	out        *printer
	background context.Context // the lifetime of the shell's watches; nil outside the shell
	quiet      atomic.Bool     // set by the command "printwatches off"
}

const watchHelp = "then wait for the next change, and print it; in the shell, wait in the background"

// watchContext returns the context for a command's watch. In a shell the watch
// outlives the command.
func (e *eventPrinter) watchContext(cmd *cobra.Command) context.Context {
	if e.background != nil {
		return e.background
	}
	return cmd.Context()
}

// awaitEvent waits for the event of a one-shot watch, and prints it. In the
// shell, it returns immediately, and a goroutine prints the event later. err is
// the error from setting the watch, and is returned if it is not nil.
func (e *eventPrinter) awaitEvent(cmd *cobra.Command, event <-chan zk.Event, err error) error {
	if err != nil {
		return err
	}
	if e.background != nil {
		go func() {
			if ev, ok := <-event; ok {
				e.notify(ev)
			}
		}()
		return nil
	}
	ev, ok := <-event
	switch {
	case !ok:
		return context.Cause(cmd.Context())
	case ev.Type == zk.EventSession:
		return zk.ErrSessionExpired
	}
	return e.out.printEvent(ev)
}

// notify prints a watch event that arrives in the background of the shell. It
// writes to the standard error, so that the event is not mixed into the output
// of the running command.
func (e *eventPrinter) notify(ev zk.Event) {
	if !e.quiet.Load() && ev.State != zk.StateClosed { // skip the event that exiting the shell causes
		fmt.Fprintln(e.out.err, "\nwatch:", ev.Type, ev.Path, zxidText(ev.Zxid))
	}
}
