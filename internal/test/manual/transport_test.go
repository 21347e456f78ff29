// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/zktest"
)

func overUnix(ln net.Listener) zk.Transport {
	return transport.Wrap(ln, func(ctx context.Context, path string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "unix", path)
		if errors.Is(err, fs.ErrNotExist) {
			err = syscall.ECONNREFUSED
		}
		return conn, err
	})
}

func TestOwnTransportCarriesMembers(t *testing.T) {
	dir, err := os.MkdirTemp("", "zk") // the path of a socket must be short
	must(t, err)
	defer os.RemoveAll(dir)
	listen := func(name string) net.Listener {
		ln, err := net.Listen("unix", filepath.Join(dir, name))
		must(t, err)
		return ln
	}
	a, b := listen("a"), listen("b")
	if err := zktest.TestTransport(overUnix(a), overUnix(b)); err != nil {
		t.Fatal(err)
	}

	ctx, secret := t.Context(), transport.NewSecret()
	var seeds []string
	for _, ln := range []net.Listener{listen("c"), listen("d")} {
		m, err := zk.Open(ctx, zk.Config{Transport: overUnix(ln), Secret: secret, Join: seeds})
		must(t, err)
		defer m.Close()
		must(t, m.Ready(ctx))
		seeds = append(seeds, m.Addr())
	}
}
