// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/spf13/cobra"
)

// eventPrinter prints the events of watches. A single command waits for its
// event; a shell prints it in the background.
type eventPrinter struct {
	out        *printer
	background context.Context // bounds the watches of a shell; nil outside one
	quiet      atomic.Bool     // see printwatches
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

// awaitEvent prints the event of a one-shot watch. In a shell it returns at
// once and prints in the background.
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

// notify prints an event in a shell. It uses the standard error, to stay out of
// the running command's data.
func (e *eventPrinter) notify(ev zk.Event) {
	if !e.quiet.Load() && ev.State != zk.StateClosed { // the shell's exit closes the session
		fmt.Fprintln(e.out.err, "\nwatch:", ev.Type, ev.Path, zxidText(ev.Zxid))
	}
}
