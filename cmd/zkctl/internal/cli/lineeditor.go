// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"io"

	"github.com/peterh/liner"
	"github.com/zk/zk/cmd/zkctl/internal/interrupt"
)

// lineEditor reads the commands and answers of an interactive shell.
type lineEditor struct {
	*liner.State
	prompts io.Writer
	pending chan typedLine // of the running Prompt, if there is one
}

type typedLine struct {
	text string
	err  error
}

// readLine is Prompt, but returns at a signal. Nothing can cancel a Prompt, so
// the next call takes it over. Otherwise it would swallow a line.
func (e *lineEditor) readLine(prompt string) (string, error) {
	ctx := interrupt.Context()
	switch {
	case ctx.Err() != nil:
		return "", ctx.Err()
	case e.pending != nil:
		fmt.Fprint(e.prompts, prompt)
	default:
		typed := make(chan typedLine, 1)
		e.pending = typed
		go func() {
			text, err := e.Prompt(prompt)
			typed <- typedLine{text, err}
		}()
	}
	select {
	case line := <-e.pending:
		e.pending = nil
		return line.text, line.err
	case <-ctx.Done():
		fmt.Fprintln(e.prompts)
		return "", ctx.Err()
	}
}
