// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestFirst(t *testing.T) {
	m := member(t, zk.Config{})
	addr := serve(t, &Server{Member: m})
	c := open(t, addr)
	c.want(0, zkproto.OpCreate, createBody("/a", "x", 0))
	p := c.want(0, zkproto.OpGetData, pathWatch("/a", false))
	if data := p.Buffer(); string(data) != "x" {
		t.Errorf("data %q", data)
	}
	c.want(0, zkproto.OpPing, nil)
	c.want(0, zkproto.OpCloseSession, nil)
	c.ended()
}
