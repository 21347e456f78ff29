// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"io"

	"github.com/peterh/liner"
	"github.com/zk/zk/cmd/zkctl/internal/interrupt"
)

// lineEditor reads lines from the terminal for the interactive shell, both
// commands and answers to confirmation prompts.
type lineEditor struct {
	*liner.State
	prompts io.Writer
	pending chan typedLine // receives the result of the Prompt call in progress; nil if there is none
}

type typedLine struct {
	text string
	err  error
}

// readLine shows a prompt and reads one line. Unlike liner's Prompt, it returns
// early if a signal arrives.
//
// A call to liner's Prompt cannot be canceled. When a signal makes readLine
// return early, Prompt therefore keeps running in its goroutine, and will
// consume the next line that the user types. So that this line is not lost, the
// next readLine waits for the same call instead of starting another.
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
