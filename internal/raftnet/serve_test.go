// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
)

// Raft may still be reading a snapshot when the Net closes. The connection's goroutine
// must not read it too.
func TestCloseLeavesASnapshotsConnectionToRaft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const contents = "the state"
		b, _ := member(t, newHub(), "b", nil)
		s := newConn(readOnly{strings.NewReader(contents)})
		s.remote.ID = "a"
		req, err := appendRequest(nil, snapshotOf(7, 4, int64(len(contents))))
		if err != nil {
			t.Fatal(err)
		}
		// A real connection's context ends at Close too, and usually wins the race.
		served := make(chan error)
		go func() { served <- b.serveSnapshot(t.Context(), s, req) }()
		lacks(<-b.Raft().Consumer())
		rpc := <-b.Raft().Consumer()
		synctest.Wait()

		b.Close()
		if err := <-served; !errors.Is(err, ErrClosed) {
			t.Errorf("the connection ends with %v, want ErrClosed", err)
		}
		if got, err := io.ReadAll(rpc.Reader); string(got) != contents || err != nil {
			t.Errorf("raft reads %q, %v, want %q", got, err, contents)
		}
	})
}
