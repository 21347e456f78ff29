// SPDX-License-Identifier: Apache-2.0

package discover

import (
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testproc"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	typeA    = 1
	typeAAAA = 28
	typeSRV  = 33
)

// serve makes the resolver use a table of records, by name and type.
func serve(t *testing.T, table map[string]map[uint16][][]byte) {
	addr, stop, err := testproc.ServeNames(func(name string, kind uint16) ([][]byte, bool) {
		records, ok := table[name]
		return records[kind], ok
	})
	if err != nil {
		t.Fatal(err)
	}
	was := net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", addr)
	}}
	t.Cleanup(func() {
		stop()
		net.DefaultResolver = was
	})
}

func ip(s string) []byte { return netip.MustParseAddr(s).AsSlice() }

func srv(port uint16, target string) []byte {
	b := binary.BigEndian.AppendUint16([]byte{0, 0, 0, 0}, port)
	for label := range strings.SplitSeq(target, ".") {
		b = append(append(b, byte(len(label))), label...)
	}
	return append(b, 0)
}

// Every address of every name is found, and a name that does not resolve is not
// skipped.
func TestEveryAddressOfEveryNameIsFound(t *testing.T) {
	serve(t, map[string]map[uint16][][]byte{
		"app.example":          {typeA: {ip("10.0.0.1"), ip("10.0.0.2")}, typeAAAA: {ip("fd00::1"), ip("fd00::2")}},
		"six.example":          {typeAAAA: {ip("fd00::3")}},
		"_zk._tcp.app.example": {typeSRV: {srv(7001, "a.example"), srv(7002, "b.example")}},
	})
	for names, want := range map[string]string{
		"app.example.:7000":                             "10.0.0.1:7000 10.0.0.2:7000",
		"six.example.:7000":                             "[fd00::3]:7000",
		"_zk._tcp.app.example.":                         "a.example:7001 b.example:7002",
		"none.example.:7000":                            "none.example.:7000",
		"_none._tcp.example.":                           "_none._tcp.example.",
		"[fe80::1%eth0]:1 [FD00:0::4]:2":                "[fd00::4]:2 [fe80::1%eth0]:1",
		"10.0.0.3:1 [fd00::4]:2":                        "10.0.0.3:1 [fd00::4]:2",
		" app.example.:1\tnone.example.:2\n10.0.0.3:3 ": "10.0.0.1:1 10.0.0.2:1 10.0.0.3:3 none.example.:2",
	} {
		got := Names(names).resolveAll(t.Context(), netip.Addr.IsValid)
		slices.Sort(got)
		if _, bad := Names(names).Gathering(); strings.Join(got, " ") != want || bad != nil {
			t.Errorf("%s: got %q, %v, want %q", names, got, bad, want)
		}
	}
}

// For a name with IPv4 and IPv6 addresses, a host uses a family that it has a
// route for.
func TestRoutableFamilyIsChosen(t *testing.T) {
	serve(t, map[string]map[uint16][][]byte{
		"both.example": {typeA: {ip("127.0.0.1")}, typeAAAA: {ip("::1")}},
		"four.example": {typeA: {ip("127.0.0.2")}},
	})
	for host, tc := range map[string]struct {
		routed func(netip.Addr) bool
		want   string
	}{
		"both":      {hasRoute, "127.0.0.1:1 127.0.0.2:2"},
		"IPv6 only": {func(a netip.Addr) bool { return a.Unmap().Is6() }, "[::1]:1 127.0.0.2:2"},
		"no route":  {func(netip.Addr) bool { return false }, "127.0.0.1:1 127.0.0.2:2"},
	} {
		got := Names("both.example.:1 four.example.:2").resolveAll(t.Context(), tc.routed)
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s: %q, want %s", host, got, tc.want)
		}
	}
}

// An empty or malformed list of names is refused with an error.
func TestBadNamesAreRefused(t *testing.T) {
	for _, names := range []string{"", " \n", "app", "app:", ":7000", "app:0", "app:65536", "app:http", "a:1 b", "[::1]"} {
		if _, err := Names(names).Gathering(); err == nil {
			t.Errorf("%q is accepted", names)
		}
	}
	if _, err := Func(nil).Gathering(); err == nil {
		t.Error("a nil function is accepted")
	}
}
