// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
)

// This test does with processes what Kubernetes does with the pods of
// docs/kubernetes.md: it starts them all at once, waits until they are ready,
// and then replaces them one by one. They discover each other through DNS.
func TestKubernetesManifestsSurviveRollout(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux routes all of 127.0.0.0/8 by default")
	}
	testsize.LongOnly(t, "it starts many processes")
	t.Parallel()
	// Each pod has its own address and name server, and all use the same ports.
	program := build(t, "docs/kubernetes.md", "admin.Handler", `"net/http"`, "\"net\"\n\t\"net/http\"", "func main() {", `func init() {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", os.Getenv("NAME_SERVER"))
	}}
}

func main() {`)
	t.Run("StatefulSet", func(t *testing.T) {
		t.Parallel()
		s := newPods(t, program, "StatefulSet", 101)
		for i := range s.replicas {
			s.start(i)
		}
		s.ready(t)
		for i := s.replicas - 1; i >= 0; i-- { // each restarts with its name and its disk
			s.stop(t, i)
			s.start(i)
			s.ready(t)
		}
		s.checkMembers(t)
	})
	t.Run("Deployment", func(t *testing.T) {
		t.Parallel()
		s := newPods(t, program, "Deployment", 151)
		for i := range s.replicas {
			s.start(i)
		}
		s.ready(t)
		for i := range s.replicas { // a new pod is ready before the old one stops
			s.start(s.replicas + i)
			s.ready(t)
			s.stop(t, i)
		}
		s.checkMembers(t)
		s.loseVoters(t)
	})
}

func TestKubernetesPageShowsTheFiles(t *testing.T) {
	files := codeOf(t, "../../../examples/service/kubernetes/*/*.yaml")
	for _, b := range blocks(t) {
		if b.page == "docs/kubernetes.md" && b.language == "yaml" && !strings.Contains(files, lines(b.text)) {
			t.Errorf("no file in examples/service/kubernetes has\n%s", b.text)
		}
	}
}

// pods are the processes that a manifest describes.
type pods struct {
	t        *testing.T
	program  string
	manifest string
	replicas int
	disks    string
	first    int // the last part of the address of pod 0
	env      []string
	client   http.Client
	ensemble string

	mu      sync.Mutex                // guards the fields below
	running map[int]*testproc.Process // by the last part of the address
}

func newPods(t *testing.T, program, kind string, first int) *pods {
	s := &pods{
		t: t, program: program, disks: t.TempDir(), running: map[int]*testproc.Process{},
		first:  first,
		client: http.Client{Timeout: testproc.Timeout, Transport: &http.Transport{DisableKeepAlives: true}},
	}
	name := strings.ToLower(kind)
	manifest, err := os.ReadFile("../../../examples/service/kubernetes/" + name + "/" + name + ".yaml")
	must(t, err)
	s.manifest = string(manifest)
	s.value(`ZK_ZONE, .*(spec.nodeName)`) // the voters are spread over nodes
	s.value(`topologyKey: (kubernetes.io/hostname)`)
	s.replicas, err = strconv.Atoi(s.value(`replicas: (\d+)`))
	must(t, err)
	server, stop, err := testproc.ServeNames(s.addresses)
	must(t, err)
	t.Cleanup(stop)
	s.env = append(os.Environ(), "ZK_SECRET="+rand.Text()+rand.Text(), "ZK_ADMIN=password", "NAME_SERVER="+server)
	return s
}

// value finds something in the manifest.
func (s *pods) value(pattern string) string {
	s.t.Helper()
	found := regexp.MustCompile(pattern).FindStringSubmatch(s.manifest)
	if found == nil {
		s.t.Fatalf("the manifest has no %s", pattern)
	}
	return found[1]
}

// addresses resolves the service's name to the address of each pod.
func (s *pods) addresses(name string, kind uint16) (list [][]byte, ok bool) {
	if service, _, _ := strings.Cut(name, "."); service != "app-zk" {
		return nil, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.running {
		if kind == 1 {
			list = append(list, netip.MustParseAddr(s.at(i)).AsSlice())
		}
	}
	return list, len(s.running) > 0
}

func (s *pods) at(i int) string { return fmt.Sprint(ownNet, s.first+i) }

// start runs a pod. Only its name and the path of its disk differ from the
// others.
func (s *pods) start(i int) {
	s.t.Helper()
	cmd, id := exec.Command(s.program), fmt.Sprint("app-", i)
	cmd.Env = append(slices.Clone(s.env), "ZK_ID="+id, fmt.Sprint("ZK_ZONE=node-", i))
	here := strings.NewReplacer("0.0.0.0", s.at(i), "/data", filepath.Join(s.disks, id))
	for _, v := range regexp.MustCompile(`\{name: (\w+), value: "?([^"}]+)`).FindAllStringSubmatch(s.manifest, -1) {
		cmd.Env = append(cmd.Env, v[1]+"="+here.Replace(v[2]))
	}
	p := testproc.Start(s.t, cmd)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running[i] = p
}

func (s *pods) stop(t *testing.T, i int) {
	t.Helper()
	s.mu.Lock()
	p := s.running[i]
	s.mu.Unlock()
	if code := p.Stop(t, syscall.SIGTERM); code != 0 {
		t.Fatalf("pod %d: exit code %d, want 0", i, code)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.running, i)
}

// kill stops a pod without a graceful shutdown.
func (s *pods) kill(i int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running[i].Kill()
	delete(s.running, i)
}

// loseVoters kills two voters at once, takes a backup from a surviving pod, and
// restores it into new pods.
func (s *pods) loseVoters(t *testing.T) {
	t.Helper()
	send := func(i int, method, path, body string) {
		t.Helper()
		req, err := http.NewRequest(method, fmt.Sprintf("http://root:password@%s:8080/zk/api/v1/%s", s.at(i), path), strings.NewReader(body))
		must(t, err)
		resp, err := s.client.Do(req)
		must(t, err)
		resp.Body.Close()
		if resp.StatusCode >= 300 {
			t.Fatalf("%s %s: got %s, want a status below 300", method, path, resp.Status)
		}
	}
	const precious = "/zk/api/v1/znodes/precious?raw"
	send(s.up()[0], http.MethodPut, "znodes/precious?create", "gold")
	for _, i := range s.up() {
		for data := ""; data != "gold"; _, data = s.get(i, precious) {
			time.Sleep(10 * time.Millisecond)
		}
	}
	_, body := s.get(s.up()[0], "/zk/api/v1/members")
	var list struct {
		Members []struct {
			Addr  string
			Voter bool
		}
	}
	must(t, json.Unmarshal([]byte(body), &list))
	lost := 0
	for _, i := range s.up() {
		for _, m := range list.Members {
			if m.Voter && m.Addr == s.at(i)+":7000" && lost < 2 {
				s.kill(i)
				lost++
			}
		}
	}
	status, saved := s.get(s.up()[0], "/zk/api/v1/backup?consistency=local")
	if status != http.StatusOK || lost != 2 {
		t.Fatalf("without %d voters a backup gets %d, want 200, without 2: %s", lost, status, saved)
	}
	for _, i := range s.up() {
		s.kill(i)
	}
	s.ensemble = ""
	for i := range s.replicas {
		s.start(3*s.replicas + i)
	}
	s.ready(t)
	send(s.up()[0], http.MethodPost, "restore?ensemble="+s.ensemble, saved)
	if _, data := s.get(s.up()[0], precious); data != "gold" {
		t.Errorf("after the restore there is %q, want %q", data, "gold")
	}
}

func (s *pods) up() []int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.running))
}

func (s *pods) get(i int, path string) (status int, body string) {
	resp, err := s.client.Get(fmt.Sprintf("http://root:password@%s:%s%s", s.at(i), s.value(`readinessProbe: .*port: (\d+)`), path))
	if err != nil {
		return 0, ""
	}
	defer resp.Body.Close()
	var text bytes.Buffer
	text.ReadFrom(resp.Body)
	return resp.StatusCode, text.String()
}

// ready waits until all pods are ready, and checks that the ensemble is still
// the same one.
func (s *pods) ready(t *testing.T) {
	t.Helper()
	for _, i := range s.up() {
		for n := 0; ; n++ {
			if status, _ := s.get(i, s.value(`readinessProbe: .*path: ([^,]+)`)); status == http.StatusOK {
				break
			}
			if n == 600 {
				t.Fatalf("pod %d does not become ready", i)
			}
			time.Sleep(100 * time.Millisecond)
		}
		for _, probe := range []string{"liveness", "startup"} {
			if status, body := s.get(i, s.value(probe+`Probe: .*path: ([^,]+)`)); status != http.StatusOK {
				t.Errorf("%s of pod %d: status %d, want 200: %s", probe, i, status, body)
			}
		}
		var is struct{ Ensemble string }
		_, body := s.get(i, "/zk/api/v1/status")
		must(t, json.Unmarshal([]byte(body), &is))
		if s.ensemble == "" {
			s.ensemble = is.Ensemble
		}
		if is.Ensemble == "" || is.Ensemble != s.ensemble {
			t.Fatalf("pod %d is of ensemble %q, and others were of %q", i, is.Ensemble, s.ensemble)
		}
	}
}

// checkMembers checks the ensemble's final membership. The pod that it asks may
// apply the last departure a little after the pod that has left.
func (s *pods) checkMembers(t *testing.T) {
	t.Helper()
	for n := 0; ; n++ {
		_, body := s.get(s.up()[0], "/zk/api/v1/members")
		var list struct {
			Members []struct{ Voter, ShutDown bool }
		}
		must(t, json.Unmarshal([]byte(body), &list))
		votes, running := 0, 0
		for _, m := range list.Members {
			if m.Voter {
				votes++
			}
			if !m.ShutDown {
				running++
			}
		}
		if running == s.replicas && votes == 3 {
			return
		}
		if n == 50 {
			t.Fatalf("after the update %d of %d members have a vote: %s", votes, running, body)
		}
		time.Sleep(100 * time.Millisecond)
	}
}
