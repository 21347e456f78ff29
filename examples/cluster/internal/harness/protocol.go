// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"encoding/json"
	"io"
	"sync"

	"github.com/zk/zk"
)

// An order is a message from the director to a member's process, sent as one
// line of JSON on the process's standard input. The member shuts down at the
// end of that input, so members never outlive the director.
type order struct {
	Do string // one of the constants below

	// The remaining fields are set only for doOpen.
	ID      string    `json:",omitempty"`
	Data    string    `json:",omitempty"` // the member's directory
	Source  string    `json:",omitempty"` // the directory to count
	Files   []string  `json:",omitempty"` // relative to Source
	Workers int       `json:",omitempty"`
	Peers   []zk.Peer `json:",omitempty"`
}

const (
	doOpen  = "open"
	doProbe = "probe" // make small writes until doRest, and report each acknowledged write
	doRest  = "rest"
	doDump  = "dump" // send all results
)

// maxOrders is the most orders that a process can receive, which is one of each
// kind.
const maxOrders = 4

// A notice is a message from a member's process to the director, sent as one
// line of JSON on the process's standard output.
type notice struct {
	What string // one of the constants below

	Addr    string  `json:",omitempty"` // for isListening
	Role    string  `json:",omitempty"` // for isRole
	Term    uint64  `json:",omitempty"`
	Results int     `json:",omitempty"` // for isProgress: results stored by all processes
	Counted int     `json:",omitempty"` // for isProgress: files counted since this process started
	Began   int64   `json:",omitempty"` // for isWrite, in Unix nanoseconds
	Acked   int64   `json:",omitempty"`
	Result  *Result `json:",omitempty"` // for isResult
	Text    string  `json:",omitempty"` // for isError and isGone
}

const (
	isListening = "listening" // the transport has an address
	isRole      = "role"      // the member's role has changed
	isProgress  = "progress"  // reports how far the work has got
	isWrite     = "write"     // a write was acknowledged
	isResult    = "result"    // one of the results that doDump asks for
	isEnd       = "end"       // all results have been sent
	isError     = "error"     // the process has failed
	isGone      = "gone"      // the process has exited; the director generates this notice itself
)

// A notifier writes notices. It is safe for concurrent use.
type notifier struct {
	mu  sync.Mutex
	enc *json.Encoder
}

func newNotifier(w io.Writer) *notifier { return &notifier{enc: json.NewEncoder(w)} }

// notify sends a notice to the director. It ignores errors, because if the
// director has exited, this process's input ends too, which stops the process.
func (t *notifier) notify(n notice) {
	t.mu.Lock()
	defer t.mu.Unlock()
	_ = t.enc.Encode(n)
}
