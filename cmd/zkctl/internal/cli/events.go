// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"

	"github.com/zk/zk"
	"github.com/spf13/cobra"
)

const watchHelp = "then wait for the next change, and print it; in the shell you can go on meanwhile"

// lasting is the context of a watch that a command leaves behind in a shell.
func (a *app) lasting(cmd *cobra.Command) context.Context {
	if a.shell {
		return a.life
	}
	return cmd.Context()
}

// hear prints the event of a one-shot watch: at once when it comes, in a shell, which goes on meanwhile.
func (a *app) hear(cmd *cobra.Command, event <-chan zk.Event, err error) error {
	if err != nil {
		return err
	}
	if a.shell {
		go func() {
			if ev, ok := <-event; ok {
				a.tell(ev)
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
	return a.printEvent(ev)
}

// tell prints an event that comes while something else goes on.
func (a *app) tell(ev zk.Event) {
	if !a.quiet.Load() && ev.State != zk.StateClosed { // as it is when the shell ends
		fmt.Fprintln(a.err, "\nwatch:", ev.Type, ev.Path, zxidText(ev.Zxid))
	}
}
