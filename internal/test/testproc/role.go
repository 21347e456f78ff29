// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// roleEnv is the environment variable that tells a test binary to run a role
// instead of its tests. Its value is the role's name, followed by "=" and the
// role's argument in JSON.
const roleEnv = "ZK_TEST_ROLE"

var roles = map[string]func(arg []byte) error{}

// Role lets a test start its own test binary as a helper process. It registers
// run under the given name, as a function that the binary can run instead of
// its tests. It returns a function that builds the command for such a process.
// The argument of that function is encoded as JSON, and passed to run in the
// new process.
//
// Call Role in the initializer of a package-level variable, and call [RunRole]
// from TestMain.
func Role[T any](name string, run func(T) error) (command func(T) *exec.Cmd) {
	roles[name] = func(text []byte) error {
		var arg T
		if err := json.Unmarshal(text, &arg); err != nil {
			return err
		}
		return run(arg)
	}
	return func(arg T) *exec.Cmd {
		program, err := os.Executable()
		if err != nil {
			return &exec.Cmd{Err: err}
		}
		text, err := json.Marshal(arg)
		if err != nil {
			return &exec.Cmd{Err: err}
		}
		cmd := exec.Command(program)
		cmd.Env = append(os.Environ(), roleEnv+"="+name+"="+string(text))
		return cmd
	}
}

// RunRole checks whether this process was started by a command from [Role]. If
// so, it runs the role's function and exits the process. Otherwise it returns,
// so that TestMain can run the tests.
func RunRole() {
	name, arg, ok := strings.Cut(os.Getenv(roleEnv), "=")
	if !ok {
		return
	}
	if err := roles[name]([]byte(arg)); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(1)
	}
	os.Exit(0)
}
