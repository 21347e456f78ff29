// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/wire"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var must = testkit.Must

// ensemble is one member in memory, with its port. It is also the Dialer and
// the Reporter when it is the target of a copy.
type ensemble struct {
	t     *testing.T
	m     *zk.Member
	addr  string
	super *zk.Session // bypasses every ACL
	c     *tree.Client
	users []string // the credentials of its clients

	mu    sync.Mutex
	notes strings.Builder
}

// newEnsemble starts a member whose clients authenticate with the given
// user:password.
func newEnsemble(t *testing.T, users ...string) *ensemble {
	t.Helper()
	return newEnsembleWith(t, zk.Config{ReapInterval: time.Hour}, users...)
}

// newEnsembleWith is like newEnsemble, but opens the member with cfg.
func newEnsembleWith(t *testing.T, cfg zk.Config, users ...string) *ensemble {
	t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	cfg.Logger, cfg.SuperDigest = quiet, zk.DigestID("super:1")
	m, err := zk.Open(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() { m.Close() })
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server := &wire.Server{Member: m, Logger: quiet}
	var serving sync.WaitGroup
	serving.Go(func() { server.Serve(l) })
	t.Cleanup(func() {
		server.Close()
		serving.Wait()
	})
	must(t, server.Ready(t.Context()))
	e := &ensemble{t: t, m: m, addr: l.Addr().String(), users: users}
	e.super, err = m.NewSession(t.Context(), zk.SessionConfig{
		Timeout: time.Minute, Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("super:1")}},
	})
	must(t, err)
	e.c, err = e.DialOther(t.Context(), e.addr, nil)
	must(t, err)
	return e
}

func (e *ensemble) Session(context.Context) (*tree.Client, error) { return e.c, nil }

func (e *ensemble) DialOther(ctx context.Context, servers string, _ []string) (*tree.Client, error) {
	addr, chroot, _ := strings.Cut(servers, "/")
	cfg := wire.ClientConfig{Servers: []string{addr}, Timeout: time.Minute}
	if chroot != "" {
		cfg.Chroot = "/" + chroot
	}
	for _, user := range e.users {
		cfg.Auth = append(cfg.Auth, zk.Auth{Scheme: "digest", Cred: []byte(user)})
	}
	c, err := wire.Dial(ctx, cfg)
	if err != nil {
		return nil, err
	}
	e.t.Cleanup(func() { c.Close() })
	return &tree.Client{Client: c, RequestTimeout: time.Minute, Chroot: cfg.Chroot}, nil
}

func (e *ensemble) Progress(string) {}

func (e *ensemble) Notef(format string, args ...any) {
	e.mu.Lock()
	defer e.mu.Unlock()
	fmt.Fprintf(&e.notes, format+"\n", args...)
}

// do runs each operation as the super user.
func (e *ensemble) do(ops ...zk.Op) {
	e.t.Helper()
	for _, op := range ops {
		_, err := e.super.Do(e.t.Context(), op)
		must(e.t, err)
	}
}

// restoreOnMember closes the client first, because Member.Restore would wait for
// its lease.
func (e *ensemble) restoreOnMember(saved []byte) {
	e.t.Helper()
	must(e.t, e.c.Close())
	must(e.t, e.m.Restore(e.t.Context(), bytes.NewReader(saved)))
}

// memberBackup returns what the console would download.
func (e *ensemble) memberBackup() []byte {
	e.t.Helper()
	var b bytes.Buffer
	_, err := e.m.Backup(e.t.Context(), &b)
	must(e.t, err)
	return b.Bytes()
}

// znodes returns the member's whole tree, without using the code under test.
func (e *ensemble) znodes() []*Record {
	e.t.Helper()
	b, err := backup.Read(bytes.NewReader(e.memberBackup()))
	must(e.t, err)
	return b.Records()
}

// paths lists the znodes below the root.
func (e *ensemble) paths() string {
	var paths []string
	for _, r := range e.znodes()[1:] {
		paths = append(paths, r.Path)
	}
	return strings.Join(paths, " ")
}

// dump returns what zkctl backup and zkctl export write.
func (e *ensemble) dump(root string, noACL bool) (saved, exported []byte) {
	e.t.Helper()
	d, err := DumpTree(e.t.Context(), e.c, root, noACL, nil, e)
	must(e.t, err)
	var b, x bytes.Buffer
	must(e.t, d.Backup(&b))
	must(e.t, d.Export(&x))
	return b.Bytes(), x.Bytes()
}

func (e *ensemble) apply(r Restoration) error {
	dest := Target{e.c, e}
	p, err := dest.PlanRestore(e.t.Context(), r)
	if err == nil {
		err = dest.Apply(e.t.Context(), p)
	}
	if err != nil {
		return err
	}
	return p.Blocked()
}

// restore is zkctl restore --delete FILE path, with --to unless that is empty.
func (e *ensemble) restore(file []byte, path, to string) error {
	e.t.Helper()
	b, err := ReadBackup("-", bytes.NewReader(file))
	must(e.t, err)
	r := Restoration{Records: b.Records(), Root: b.Root, Base: b.Root, To: to, Prune: true}
	must(e.t, r.Select(path))
	return e.apply(r)
}

// importText is zkctl import.
func (e *ensemble) importText(text string) error {
	e.t.Helper()
	list, err := ReadExport("-", strings.NewReader(text))
	must(e.t, err)
	return e.apply(Restoration{Records: list, Root: "/", Base: "/"})
}

// migrate runs m from the source into e, and returns the differences.
func (e *ensemble) migrate(source *ensemble, m Migration) (string, error) {
	var out strings.Builder
	m.Source, m.Dest, m.Root, m.Dialer, m.Report, m.Out = source.addr, e.addr, "/", e, e, &out
	m.Confirm = func(string) error { return nil }
	e.notes.Reset()
	err := m.Run(e.t.Context())
	return out.String(), err
}
