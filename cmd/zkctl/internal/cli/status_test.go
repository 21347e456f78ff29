// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"io"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/monitor"
)

func TestTopTakesNoElectionForWrites(t *testing.T) {
	for zxid, want := range map[string]string{"0x1014": "10", "0x10001000": "-"} {
		var out strings.Builder
		err := (&printer{out: &out}).printRates(
			[]monitor.Status{{Server: "s", Mode: "leader", Zxid: zxid}}, []monitor.Status{{Zxid: "0x1000"}}, 2)
		if err != nil || strings.Fields(out.String())[3] != want {
			t.Errorf("%s, %v; want %s writes a second", &out, err, want)
		}
	}
}

// statusOf runs zkctl status against a server that gives one answer.
func statusOf(t *testing.T, answer string) result {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var serving sync.WaitGroup
	defer serving.Wait()
	defer l.Close()
	serving.Go(func() {
		if nc, err := l.Accept(); err == nil {
			io.ReadFull(nc, make([]byte, 4))
			io.WriteString(nc, answer)
			nc.Close()
		}
	})
	return zkctl(t, "", "--server", l.Addr().String(), "status")
}

func TestStatusHasNoZnodesOfAMemberThatHasNotCaughtUp(t *testing.T) {
	t.Parallel()
	r := statusOf(t, "Connections: 1\nZxid: 0x7\nMode: read-only\n")
	if got := strings.Join(strings.Fields(r.out), " "); !strings.HasSuffix(got, "read-only 0x7 - 1") {
		t.Errorf("got %+v, want a zxid, and a dash for the znodes", r)
	}
}

func TestStatusNeedsAnAnswer(t *testing.T) {
	t.Parallel()
	for answer, want := range map[string]string{"": "without an answer", "HTTP/1.1 400 Bad Request\r\n": "not a server's status"} {
		r := statusOf(t, answer)
		if r.code != exit.Unreachable || !strings.Contains(r.out, "down") || !strings.Contains(r.err, want) {
			t.Errorf("got %+v, want a server that is down, and %q", r, want)
		}
	}
}
