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

// A Program is the function that each member's process runs. It must return
// when ctx is done. An error that it returns after that is ignored.
type Program func(ctx context.Context, p *Process) error

// Process holds the settings of one member's process. A real program would take
// them from its flags.
type Process struct {
	ID        string
	Dir       string // the directory for the member's data
	Transport zk.Transport
	Peers     []zk.Peer
	Logger    *slog.Logger
	Files     []string // the files to count
	Workers   int

	source    string // the directory to which Files are relative
	orders    <-chan order
	out       *notifier
	counted   atomic.Int64   // files counted since the process started
	observers sync.WaitGroup // the goroutines of Observe
}

// Count counts the lines, words and identifiers of a file from p.Files.
func (p *Process) Count(file string) (Counts, error) {
	p.counted.Add(1)
	return CountFile(p.source, file)
}

// member is the main function of a member's process. It returns the exit code.
func member(program Program, in io.Reader, out io.Writer) int {
	// These signals may be sent to the whole process group, but only the
	// director decides when a member stops.
	signal.Ignore(os.Interrupt, syscall.SIGTERM)
	p := &Process{out: newNotifier(out)}
	if err := p.run(program, in); err != nil {
		p.out.notify(notice{What: isError, Text: err.Error()})
		return 1
	}
	return 0
}

// run waits for the director to send the settings, and then runs program until
// the director closes the input.
func (p *Process) run(program Program, in io.Reader) error {
	defer p.observers.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	p.orders = readOrders(in, cancel)

	// Open the transport first and report its address, because the director
	// needs every process's address to build the list of peers.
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

// readOrders decodes orders from in, and sends them on the returned channel. It
// calls ended at the end of the input.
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
