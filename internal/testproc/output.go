// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"bytes"
	"context"
	"io"
	"sync"
)

// output collects what a process prints. It never blocks the process.
type output struct {
	mu      sync.Mutex // guards all fields
	unread  bytes.Buffer
	closed  bool
	changed chan struct{} // closed at the next change; nil if no reader waits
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

// readLine waits for the next line. It returns io.EOF after the last one.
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

// takeLine consumes a line. If none is complete, it returns a channel to wait on.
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
