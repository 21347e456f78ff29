// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"log"
	"strings"
	"sync"
)

// journal has what a test, its kubelet and its pods have said, in one order.
type journal struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (j *journal) Write(b []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(b)
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.String()
}

func (j *journal) logger(who string) *log.Logger {
	return log.New(j, who+" ", log.Lmicroseconds|log.Lmsgprefix)
}

// lines passes the output of a process to a logger.
type lines struct{ *log.Logger }

func (l lines) Write(b []byte) (int, error) {
	for line := range strings.Lines(string(b)) {
		l.Print("| ", line)
	}
	return len(b), nil
}
