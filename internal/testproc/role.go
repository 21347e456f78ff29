// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// roleEnv holds the name of a role, "=", and its argument as JSON.
const roleEnv = "ZK_TEST_ROLE"

var roles = map[string]func(arg []byte) error{}

// Role registers a function that the test binary can run instead of its tests.
// It returns a function that makes the command for such a process; the argument
// travels as JSON. Call Role from a variable's initializer, and [RunRole] from
// TestMain.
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

// RunRole runs the [Role] that this process was started for, and exits. It
// returns if the process was started to run tests.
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
