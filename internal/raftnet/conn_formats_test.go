// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"bytes"
	"errors"
	"io"
	"net"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/samples"
)

// Released members reject trailing bytes after an identity, and after raft's requests and responses.
// The literal has no keys, and stops compiling when a field is added.
var _ = Identity{"", "", "", 0, ""}

// recordedConn keeps what is written to it.
type recordedConn struct {
	net.Conn
	sent bytes.Buffer
}

func (c *recordedConn) Write(b []byte) (int, error) {
	c.sent.Write(b)
	return c.Conn.Write(b)
}

// The samples are all that each end sends: the handshake, and then one call.
func TestFormatsOfConnections(t *testing.T) {
	f := samples.Open(t, "testdata/formats/connections.txt")
	f.Pin("numbers", []byte{classRaft, classCalls, kindOffer, statusOK, statusError, statusOngoing})
	f.Pin("kind-ping", []byte{kindPing})
	cause := errors.New("cause")
	for _, c := range []struct {
		name           string
		refusal, cause error
		detail         []byte
	}{
		{"accepted", nil, nil, nil},
		{"refused", errors.New("no"), nil, nil},
		{"refused-with-cause", cause, cause, nil},
		{"refused-with-detail", &Refusal{cause, []byte{7}}, cause, []byte{7}},
	} {
		h := newHub()
		a, _ := member(t, h, "a", func(cfg *Config) { cfg.Causes = []error{io.EOF, cause} })
		b, _ := member(t, h, "b", func(cfg *Config) {
			cfg.Causes, cfg.Admit = a.cfg.Causes, func(Identity) error { return c.refusal }
		})
		here, there := net.Pipe()
		dialler, acceptor := &recordedConn{Conn: here}, &recordedConn{Conn: there}
		served := make(chan error)
		go func() {
			cn := newConn(acceptor)
			served <- b.serve(cn, b.acceptHandshake(t.Context(), cn, func() error { return nil }))
		}()
		cn := newConn(dialler)
		cn.class = classCalls
		err := a.dialHandshake(t.Context(), cn, "b")
		if c.refusal == nil {
			testkit.Must(t, err)
			if got, err := cn.call(t.Context(), time.Minute, 7, []byte("x"), maxText, false); string(got) != "a to b: 7 x" {
				t.Errorf("the response is %q, %v; want the handler's", got, err)
			}
		} else if want := (&RefusedError{ID: "b", Reason: c.refusal.Error(), Cause: c.cause, Detail: c.detail}); !reflect.DeepEqual(err, want) {
			t.Errorf("%s: %#v, want %#v", c.name, err, want)
		}
		if want := b.cfg.Local(); cn.remote != want {
			t.Errorf("%s: the peer is %+v, want %+v", c.name, cn.remote, want)
		}
		cn.close()
		<-served
		f.Pin(c.name+"-dialler", dialler.sent.Bytes())
		f.Pin(c.name+"-acceptor", acceptor.sent.Bytes())
	}
}

// Unlike in TestWireFormatIsStable, no two fields of a response have the same value.
func TestFormatsOfResponses(t *testing.T) {
	f := samples.Open(t, "testdata/formats/responses.txt")
	pin := func(name string, resp any) {
		b, err := appendResponse(nil, resp)
		testkit.Must(t, err)
		got := reflect.New(reflect.TypeOf(resp).Elem()).Interface()
		if err := decodeResponse(f.Pin(name, b), "b", got); err != nil || !reflect.DeepEqual(got, resp) {
			t.Errorf("%s is decoded as %+v, %v; want %+v", name, got, err, resp)
		}
	}
	pin("append-success", &raft.AppendEntriesResponse{RPCHeader: header("b"), Term: 4, LastLog: 5, Success: true})
	pin("append-no-backoff", &raft.AppendEntriesResponse{RPCHeader: header("b"), Term: 4, LastLog: 5, NoRetryBackoff: true})
	pin("vote", &raft.RequestVoteResponse{RPCHeader: header("b"), Term: 4, Granted: true})
	pin("prevote", &raft.RequestPreVoteResponse{RPCHeader: header("b"), Term: 4, Granted: true})
	pin("snapshot", &raft.InstallSnapshotResponse{RPCHeader: header("b"), Term: 4, Success: true})
	pin("timeout", &raft.TimeoutNowResponse{RPCHeader: header("b")})
}
