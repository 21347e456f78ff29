// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport"
)

// Real processes follow docs/SECURITY.md#add-a-secret, while writes go on.
func TestTwoRollingRestartsAddASecret(t *testing.T) {
	testsize.LongOnly(t, "it compiles an earlier zk")
	if runtime.GOOS == "windows" {
		t.Skip("it sends SIGTERM")
	}
	released := filepath.Join(t.TempDir(), "released")
	out, err := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-overlay", overlay(t, previous),
		"-o", released, "./testdata/released/service").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	today, secret := testproc.Build(t, "testdata/service"), string(transport.NewSecret())
	for _, storage := range []string{"Dir", "EphemeralDir", "InMemory"} {
		t.Run(storage, func(t *testing.T) {
			f := &fleet{t: t, storage: storage, list: filepath.Join(t.TempDir(), "list")}
			first := []*instance{f.newInstance(), f.newInstance(), f.newInstance()}
			f.publish(first)
			for _, in := range first {
				f.start(in, version{program: released})
			}
			for _, in := range first {
				f.await(in, "/ready")
			}
			stopWriting := f.write()
			defer stopWriting()

			// A rollout that ignores the steps halts, and is rolled back.
			f.replace(0, func(in *instance) {
				refused := *in
				refused.addr = strings.Replace(in.addr, "127.0.0.1", "0.0.0.0", 1)
				f.start(&refused, version{program: today})
				if p := refused.process; p.Wait(t) == 0 || !strings.Contains(p.Stderr(), "set Config.Secret") {
					t.Fatalf("got %s, want a refusal with its remedy", p)
				}
				f.awaitWrites()
				f.start(in, version{program: released})
			})

			for _, v := range []version{{today, secret, true}, {today, secret, false}} {
				for i := range 3 {
					f.replace(i, func(in *instance) { f.start(in, v) })
				}
			}
			acked := stopWriting()
			for _, in := range f.instances() {
				names := strings.Fields(f.await(in, "/names"))
				for _, name := range acked {
					if !slices.Contains(names, name) {
						t.Fatalf("%s lacks the acknowledged write %s", in.addr, name)
					}
				}
			}
			t.Logf("%d acknowledged writes", len(acked))

			stranger := f.newInstance()
			f.start(stranger, version{program: released})
			poll(t, "a member without the secret is rejected", func() bool {
				return strings.Contains(stranger.process.Stderr(), "peer speaks TLS, and this member does not")
			})
			if names, ok := get(t.Context(), stranger, "/names"); ok {
				t.Errorf("a member without the secret has read %s", names)
			}
		})
	}
}

var poll = testkit.Poll(20*time.Millisecond, time.Minute)

// version is a release of the service together with its settings.
type version struct {
	program, secret string
	insecure        bool
}

type instance struct {
	addr, web, dir string
	process        *testproc.Process
}

// fleet is a service whose instances run testdata/service.
type fleet struct {
	t       *testing.T
	storage string // the field of zk.Config that says where the data is
	list    string // the file from which the instances discover each other
	listed  atomic.Pointer[[]*instance]
	writes  atomic.Int64 // how many were acknowledged
}

func (f *fleet) instances() []*instance { return slices.Clone(*f.listed.Load()) }

func (f *fleet) newInstance() *instance {
	in := &instance{addr: testproc.FreeAddr(f.t), web: testproc.FreeAddr(f.t)}
	if f.storage != "InMemory" {
		in.dir = f.t.TempDir()
	}
	return in
}

func (f *fleet) publish(list []*instance) {
	var text []byte
	for _, in := range list {
		text = fmt.Appendln(text, in.addr)
	}
	testkit.Must(f.t, os.WriteFile(f.list+".new", text, 0o600))
	testkit.Must(f.t, os.Rename(f.list+".new", f.list))
	f.listed.Store(&list)
}

func (f *fleet) start(in *instance, v version) {
	args, err := json.Marshal(map[string]any{"Secret": v.secret, "Web": in.web, "List": f.list, "Config": map[string]any{
		"Addr": in.addr, "Dir": in.dir, "Insecure": v.insecure,
		"EphemeralDir": f.storage == "EphemeralDir", "InMemory": f.storage == "InMemory",
	}})
	testkit.Must(f.t, err)
	in.process = testproc.Start(f.t, exec.Command(v.program, string(args)))
}

// replace restarts an instance that has a lasting disk. Any other instance is
// stopped once its successor is ready.
func (f *fleet) replace(i int, start func(*instance)) {
	list := f.instances()
	old := list[i]
	stop := func() {
		if code := old.process.Stop(f.t, syscall.SIGTERM); code != 0 {
			f.t.Fatalf("exit code %d, want 0: %s", code, old.process)
		}
	}
	if f.storage == "Dir" {
		stop()
		start(old)
		f.await(old, "/ready")
	} else {
		list[i] = f.newInstance()
		f.publish(append(f.instances(), list[i]))
		start(list[i])
		f.await(list[i], "/ready")
		stop()
		f.publish(list)
	}
	f.awaitWrites()
}

// write keeps writing through all instances in turn. stop returns the names
// that were acknowledged.
func (f *fleet) write() (stop func() []string) {
	ctx, cancel := context.WithCancel(f.t.Context())
	var writer sync.WaitGroup
	var acked []string
	writer.Go(func() {
		pace := time.NewTicker(10 * time.Millisecond)
		defer pace.Stop()
		for n := 0; ctx.Err() == nil; n++ {
			list, name := f.instances(), fmt.Sprint("w", n)
			if _, ok := get(ctx, list[n%len(list)], "/put/"+name); ok {
				acked = append(acked, name)
				f.writes.Add(1)
			}
			<-pace.C
		}
	})
	return func() []string {
		cancel()
		writer.Wait()
		return acked
	}
}

func (f *fleet) awaitWrites() {
	before := f.writes.Load()
	poll(f.t, "writes are acknowledged", func() bool { return f.writes.Load() > before+5 })
}

func (f *fleet) await(in *instance, path string) (answer string) {
	f.t.Helper()
	poll(f.t, in.addr+" answers "+path, func() (ok bool) {
		answer, ok = get(f.t.Context(), in, path)
		return ok
	})
	return answer
}

var client = http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

func get(ctx context.Context, in *instance, path string) (answer string, ok bool) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+in.web+path, nil)
	if err != nil {
		return "", false
	}
	resp, err := client.Do(r)
	if err != nil {
		return "", false
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), err == nil && resp.StatusCode == http.StatusOK
}
