// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

const (
	root       = "../../../.."
	repository = "registry.example/app"
)

// programs has the program of each tag in the registry.
var programs = map[string]string{"v1": "service", "v2": "service", "plain": "plain", "page": "page"}

// pull returns the program of an image, unless the registry has no such tag.
func pull(image string) (program string, found bool) {
	program, found = programs[strings.TrimPrefix(image, repository+":")]
	return filepath.Join(os.Getenv(workEnv), program), found
}

// buildImages builds the service with the command of its Dockerfile, and the other
// programs in the same way.
func buildImages(dir string) error {
	command, err := excerpt("examples/service/Dockerfile", `(?m)^RUN (.*) -o /service \./examples/service$`)
	if err != nil {
		return err
	}
	page, err := excerpt("docs/kubernetes.md", "(?s)```go\n(package main\n.*?)```")
	if err != nil {
		return err
	}
	printed := filepath.Join(dir, "page.go")
	if err := os.WriteFile(printed, []byte(page), 0o600); err != nil {
		return err
	}
	for program, source := range map[string]string{
		"service": "./examples/service", "plain": "./internal/test/sim/kubernetes/testdata/plain", "page": printed,
	} {
		if err := shell("cd %s; %s -o %q %q", root, command, filepath.Join(dir, program), source); err != nil {
			return err
		}
	}
	return nil
}

// excerpt returns what the pattern's group matches in a file of the repository.
func excerpt(file, pattern string) (string, error) {
	text, err := os.ReadFile(filepath.Join(root, file))
	if err != nil {
		return "", err
	}
	match := regexp.MustCompile(pattern).FindSubmatch(text)
	if match == nil {
		return "", errors.New(file + " has nothing that matches " + pattern)
	}
	return string(match[1]), nil
}
