// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"bytes"
	"context"
	"io"
	"sync"
)

// output collects what a process prints on one of its output streams. Its
// buffer is unbounded, so it never blocks the process.
type output struct {
	mu      sync.Mutex // guards all fields
	unread  bytes.Buffer
	closed  bool
	changed chan struct{} // closed at the next Write or close; nil if no reader is waiting
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.notifyReaders()
	return o.unread.Write(b)
}

func (o *output) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.notifyReaders()
	o.closed = true
}

func (o *output) notifyReaders() {
	if o.changed != nil {
		close(o.changed)
		o.changed = nil
	}
}

// String returns the text that readLine has not consumed.
func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.unread.String()
}

// readLine waits for the next line and returns it. It returns io.EOF once the
// output is closed and all lines have been read.
func (o *output) readLine(ctx context.Context) (string, error) {
	for {
		line, changed, err := o.takeLine()
		if changed == nil {
			return line, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
}

// takeLine removes the next line from the buffer and returns it, without
// blocking. If there is no complete line yet, it returns a channel that is
// closed when the output changes.
func (o *output) takeLine() (line string, changed <-chan struct{}, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	text, _, complete := bytes.Cut(o.unread.Bytes(), []byte("\n"))
	if complete || o.closed && len(text) > 0 {
		line = string(bytes.TrimSuffix(text, []byte("\r")))
		o.unread.Next(len(text) + 1)
		return line, nil, nil
	}
	if o.closed {
		return "", nil, io.EOF
	}
	if o.changed == nil {
		o.changed = make(chan struct{})
	}
	return "", o.changed, nil
}
