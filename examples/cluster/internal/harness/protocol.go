// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"encoding/json"
	"io"
	"sync"

	"github.com/zk/zk"
)

// An order is what the director tells a member: one JSON object on each line of
// its standard input. At the end of the input the member shuts down, so that
// members never outlive the director.
type order struct {
	Do string // one of the constants below

	// Of doOpen.
	ID      string    `json:",omitempty"`
	Data    string    `json:",omitempty"` // the member's directory
	Source  string    `json:",omitempty"` // the directory to count
	Files   []string  `json:",omitempty"` // below Source
	Workers int       `json:",omitempty"`
	Peers   []zk.Peer `json:",omitempty"`
}

const (
	doOpen  = "open"
	doProbe = "probe" // make small writes until doRest, and tell of each that was acknowledged
	doRest  = "rest"
	doDump  = "dump" // tell all results
)

// maxOrders is how many orders a process gets at most: one of each kind.
const maxOrders = 4

// A notice is what a member tells the director: one JSON object on each line of
// its standard output.
type notice struct {
	What string // one of the constants below

	Addr    string  `json:",omitempty"` // of isListening
	Role    string  `json:",omitempty"` // of isRole
	Term    uint64  `json:",omitempty"`
	Results int     `json:",omitempty"` // of isProgress: of all processes
	Counted int     `json:",omitempty"` // files, by this process since it was started
	Began   int64   `json:",omitempty"` // of isWrite, in Unix nanoseconds
	Acked   int64   `json:",omitempty"`
	Result  *Result `json:",omitempty"` // of isResult
	Text    string  `json:",omitempty"` // of isError and isGone
}

const (
	isListening = "listening" // the transport has an address
	isRole      = "role"      // the member's role has changed
	isProgress  = "progress"  // how far the work is
	isWrite     = "write"     // a write was acknowledged
	isResult    = "result"    // one of the results that doDump asks for
	isEnd       = "end"       // that was the last result
	isError     = "error"     // the process gives up
	isGone      = "gone"      // the process has ended; the director makes this one itself
)

// A notifier writes notices. It is safe for concurrent use.
type notifier struct {
	mu  sync.Mutex
	enc *json.Encoder
}

func newNotifier(w io.Writer) *notifier { return &notifier{enc: json.NewEncoder(w)} }

// notify ignores errors: if the reader has gone, the process's input ends too,
// which stops it.
func (t *notifier) notify(n notice) {
	t.mu.Lock()
	defer t.mu.Unlock()
	_ = t.enc.Encode(n)
}
