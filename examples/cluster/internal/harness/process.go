// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/zk/zk"
	"github.com/zk/zk/transport"
)

// A Program is what each member's process runs. It must return when ctx ends, and
// its error is then ignored.
type Program func(ctx context.Context, p *Process) error

// Process has the settings of one member's process, which a real program would
// take from its flags.
type Process struct {
	ID        string
	Dir       string // for the member's data
	Transport zk.Transport
	Peers     []zk.Peer
	Logger    *slog.Logger
	Files     []string // to count
	Workers   int

	source    string // the directory of Files
	orders    <-chan order
	out       *notifier
	counted   atomic.Int64   // files, since the process started
	observers sync.WaitGroup // the goroutines of Observe
}

// Count counts one of p.Files.
func (p *Process) Count(file string) (Counts, error) {
	p.counted.Add(1)
	return CountFile(p.source, file)
}

// member is the life of a member's process. It returns the exit code.
func member(program Program, in io.Reader, out io.Writer) int {
	signal.Ignore(os.Interrupt, syscall.SIGTERM) // they may be sent to the whole group; the director decides
	p := &Process{out: newNotifier(out)}
	if err := p.run(program, in); err != nil {
		p.out.notify(notice{What: isError, Text: err.Error()})
		return 1
	}
	return 0
}

// run waits for the director's settings, and runs program until in ends.
func (p *Process) run(program Program, in io.Reader) error {
	defer p.observers.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	p.orders = readOrders(in, cancel)

	// The director needs all addresses for the list of peers, so the transport
	// comes first.
	network, err := transport.TCP("127.0.0.1:0")
	if err != nil {
		return err
	}
	p.out.notify(notice{What: isListening, Addr: network.Addr()})
	var open order
	select {
	case open = <-p.orders:
	case <-ctx.Done():
		return network.Close()
	}
	log, err := os.OpenFile(filepath.Join(open.Data, "log.txt"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	p.ID, p.Dir, p.Transport, p.Peers = open.ID, filepath.Join(open.Data, "zk"), network, open.Peers
	p.source, p.Files, p.Workers = open.Source, open.Files, open.Workers
	p.Logger = slog.New(slog.NewTextHandler(log, nil))
	if err := program(ctx, p); ctx.Err() == nil {
		return err
	}
	return nil
}

// readOrders passes on the orders from in, and calls ended when there are no more.
func readOrders(in io.Reader, ended func()) <-chan order {
	orders := make(chan order, maxOrders)
	go func() {
		defer ended()
		for dec := json.NewDecoder(in); ; {
			var o order
			if dec.Decode(&o) != nil {
				return
			}
			orders <- o
		}
	}()
	return orders
}
