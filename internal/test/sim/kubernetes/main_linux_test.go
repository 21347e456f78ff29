// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"

	"go.uber.org/goleak"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
)

// workEnv names the directory of a run. Only the isolated process has it.
const workEnv = "ZK_TEST_KUBERNETES_DIR"

var (
	must = testkit.Must

	plane   *controlPlane // shared by all tests; nil if they skip
	missing error         // why the long tests skip
)

func TestMain(m *testing.M) {
	testproc.RunRole()
	flag.Parse()
	switch {
	case os.Getenv(workEnv) != "":
		goleak.VerifyTestMain(suite(func() error { return runIsolated(m) }))
	case testsize.Long():
		missing = checkHost()
		if missing == nil {
			os.Exit(suite(isolate).Run())
		}
		fmt.Println("SKIPPED:", missing)
	}
	goleak.VerifyTestMain(m)
}

// suite runs the tests in place of a testing.M.
type suite func() error

func (run suite) Run() int {
	if err := run(); err != nil {
		fmt.Println(err)
		return 1
	}
	return 0
}

// unshare returns a command with its own network, mounts and process ids. When it
// ends, in whatever way, the kernel removes all that it has started or mounted.
func unshare(args ...string) *exec.Cmd {
	return exec.Command("unshare", append([]string{"--net", "--pid", "--kill-child", "--mount-proc"}, args...)...)
}

// checkHost puts what the script install has fetched on the PATH, and says what
// the host lacks.
func checkHost() error {
	if os.Geteuid() != 0 {
		return errors.New("namespaces need root")
	}
	if cache, err := os.UserCacheDir(); err == nil {
		os.Setenv("PATH", filepath.Join(cache, "zk-kubernetes-1.34", "bin")+":"+os.Getenv("PATH"))
	}
	for _, program := range []string{"etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%w: run internal/test/sim/kubernetes/install, which needs micromamba", err)
		}
	}
	for _, program := range []string{"ip", "nft", "nsenter"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%w: run internal/test/e2e/install", err)
		}
	}
	if err := run(unshare("true")); err != nil {
		return fmt.Errorf("cannot make namespaces: %w", err)
	}
	return nil
}

// isolate builds the images while modules can still be fetched, and then runs this
// program again in namespaces.
func isolate() error {
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, os.Interrupt, syscall.SIGTERM) // so that the directory is removed
	work, err := os.MkdirTemp("", "zk-kubernetes")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	if err := buildImages(work); err != nil {
		return err
	}
	// The scenarios mostly wait. A flag of the user's comes later, and so wins.
	cmd := unshare(append([]string{os.Args[0], "-test.parallel=6"}, os.Args[1:]...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), workEnv+"="+work), os.Stdout, os.Stderr
	tests, err := testproc.Launch(cmd)
	if err != nil {
		return err
	}
	select {
	case <-tests.Done():
	case <-interrupted:
		tests.Kill()
	}
	if code := tests.ExitCode(); code != 0 {
		return fmt.Errorf("the tests ended with code %d", code)
	}
	return nil
}

// runIsolated runs the tests beside a control plane.
func runIsolated(m *testing.M) error {
	scratch := filepath.Join(os.Getenv(workEnv), "scratch")
	if err := shell("mkdir %[1]q; mount -t tmpfs scratch %[1]q; ip link set lo up", scratch); err != nil {
		return err
	}
	os.Setenv("TMPDIR", scratch)
	plane = &controlPlane{dir: scratch}
	defer plane.stop()
	if err := plane.start(); err != nil {
		return err
	}
	stop, err := startRouter()
	if err != nil {
		return err
	}
	defer stop()
	if m.Run() != 0 {
		return errors.Join(errors.New("a test has failed"), plane.exited())
	}
	return nil
}

// run is for callers that must not end a test. Its error has the command's output.
func run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}

func shell(format string, args ...any) error {
	return run(exec.Command("sh", "-ec", fmt.Sprintf(format, args...)))
}
