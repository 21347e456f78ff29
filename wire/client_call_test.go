// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"math"
	"testing"

	"github.com/zk/zk/internal/zkproto"
)

// Negative xids stand for events and pings.
func TestXidsStayPositive(t *testing.T) {
	c := &Client{xid: math.MaxInt32 - 1}
	for _, want := range []int32{math.MaxInt32, 1, 2} {
		if got := c.nextXid(zkproto.OpGetData); got != want {
			t.Errorf("got %d, want %d", got, want)
		}
	}
}
