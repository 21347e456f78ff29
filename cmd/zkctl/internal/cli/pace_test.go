// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"
	"github.com/spf13/cobra"
)

// Several that read at the same time keep to the rate together, also after a pause.
func TestPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pace{each: time.Millisecond}
		for range 2 {
			var read, most atomic.Int64
			began := time.Now()
			var readers sync.WaitGroup
			for range 8 {
				readers.Go(func() {
					for range 25 {
						if err := p.wait(t.Context(), 50); err != nil {
							t.Error(err)
						}
						ahead := read.Add(50) - time.Since(began).Milliseconds()
						most.Store(max(most.Load(), ahead))
					}
				})
			}
			readers.Wait()
			if took := time.Since(began); took < 9800*time.Millisecond || took > 10*time.Second || most.Load() > 150 {
				t.Errorf("10,000 znodes in %v, and up to %d before their time", took, most.Load())
			}
			time.Sleep(time.Hour)
		}
		p.take(1000)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if err := p.wait(ctx, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a wait that was given up: %v", err)
		}
		if n := p.within(10*time.Millisecond, 100); n != 10 {
			t.Errorf("%d znodes in 10 ms", n)
		}
	})
}

func TestPaceFlag(t *testing.T) {
	for text, want := range map[string]time.Duration{"": time.Second / readRate, "0": 0, "10": 100 * time.Millisecond, "-1": -1, "2000000000": -1} {
		cmd := &cobra.Command{}
		pace := paceFlag(cmd, "")
		if text != "" {
			must(t, cmd.Flags().Set("rate", text))
		}
		p, err := pace()
		got := time.Duration(0)
		if p != nil {
			got = p.each
		} else if err != nil {
			got = -1
		}
		if got != want {
			t.Errorf("--rate %s: %v, %v", text, got, err)
		}
	}
}

// TestBackupAtAPace reads slowly while much changes and connections break: the backup is whole and of one moment.
func TestBackupAtAPace(t *testing.T) {
	_, addr := serve(t)
	between := relay(t, addr)
	c, err := wire.Dial(t.Context(), wire.ClientConfig{Servers: []string{addr}})
	must(t, err)
	defer c.Close()
	const znodes = 300
	var ops []wire.Op
	for i := range znodes {
		ops = append(ops, wire.OpCreate(fmt.Sprint("/n", i), []byte("0"), zk.Persistent))
	}
	_, err = c.Txn(t.Context(), ops...)
	must(t, err)
	began := time.Now()
	backup := start(t, "--server", between.addr, "backup", "--rate", "300", "-")
	eventually(t, "it is connected", func() bool { return len(between.all()) > 0 })
	for i, done := 0, false; !done; i++ { // one after the other, again and again
		_, err := c.Set(t.Context(), fmt.Sprint("/n", i%znodes), fmt.Append(nil, i/znodes), zk.AnyVersion)
		must(t, err)
		if i == znodes/2 {
			between.cut(false)
		}
		select {
		case <-backup.ended:
			done = true
		default:
		}
	}
	values := map[string]int{}
	for l := range backup.lines {
		var r record
		must(t, json.Unmarshal([]byte(l), &r))
		if r.Data != nil {
			values[r.Path], _ = strconv.Atoi(*r.Data)
		}
	}
	for i := range znodes - 1 {
		if a, b := values[fmt.Sprint("/n", i)], values[fmt.Sprint("/n", i+1)]; b > a || values["/n0"] > b+1 {
			t.Errorf("/n%d has %d and the next one %d, the first %d", i, a, b, values["/n0"])
		}
	}
	if code := backup.cmd.ProcessState.ExitCode(); code != 0 || len(values) != znodes+1 || strings.Contains(backup.errors(), "not of one moment") {
		t.Errorf("code %d, %d znodes: %s", code, len(values), backup.errors())
	}
	if took := time.Since(began); took < 800*time.Millisecond {
		t.Errorf("it took %v", took)
	}
}
