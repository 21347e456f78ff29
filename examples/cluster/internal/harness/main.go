// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"go/build"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// childEnv is the environment variable that tells a process to run as a member
// instead of as the director.
const childEnv = "ZK_EXAMPLE_CLUSTER_MEMBER"

// Main runs the director if the user started this process, and runs program if
// the director started it. Main does not return.
func Main(program Program) {
	if os.Getenv(childEnv) != "" {
		os.Exit(member(program, os.Stdin, os.Stdout))
	}
	os.Exit(run(os.Args[1:], os.Stdout, os.Stderr))
}

type options struct {
	dir     string
	members int
	kill    bool
	workers int
	keep    bool
	timeout time.Duration
	files   []string // relative to dir, in the order in which they are queued
}

// errInterrupted is the cancellation cause of a context that was canceled by a
// signal.
type errInterrupted struct{ signal syscall.Signal }

func (e errInterrupted) Error() string { return "interrupted: " + e.signal.String() }

// run runs the director, and returns the exit code: 0 if the results are
// correct, 1 if they are not, 2 for bad arguments, and 128 plus the signal's
// number after a signal.
func run(args []string, out, errout io.Writer) int {
	opt, err := parse(args, errout)
	switch {
	case errors.Is(err, flag.ErrHelp):
		return 0
	case err != nil:
		fmt.Fprintln(errout, "cluster:", err)
		return 2
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGPIPE) // SIGPIPE: our output was closed
	defer signal.Stop(signals)
	go func() {
		select {
		case s := <-signals:
			number, _ := s.(syscall.Signal)
			cancel(errInterrupted{number})
		case <-goRunEnded(ctx):
			cancel(errInterrupted{syscall.SIGTERM})
		case <-ctx.Done():
		}
	}()
	bounded, stop := context.WithTimeoutCause(ctx, opt.timeout, fmt.Errorf("not finished after %v", opt.timeout))
	defer stop()

	err = direct(bounded, opt, out)
	if interrupted, ok := errors.AsType[errInterrupted](err); ok {
		fmt.Fprintln(errout, "cluster:", err)
		return 128 + int(interrupted.signal)
	}
	if err != nil {
		fmt.Fprintln(errout, "cluster:", err)
		return 1
	}
	return 0
}

func parse(args []string, errout io.Writer) (opt options, err error) {
	flags := flag.NewFlagSet("cluster", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.StringVar(&opt.dir, "dir", "", "count the .go files below this `directory` (default GOROOT/src)")
	flags.IntVar(&opt.members, "members", 3, "`number` of processes: 3 or 5")
	flags.BoolVar(&opt.kill, "kill", true, "kill the process that hosts the leader part-way, and restart it")
	flags.IntVar(&opt.workers, "workers", 32, "`number` of workers in each process, 1 to 1000")
	flags.BoolVar(&opt.keep, "keep", false, "keep the members' data and logs, and print where they are")
	flags.DurationVar(&opt.timeout, "timeout", 5*time.Minute, "give up after this `time`")
	if err := flags.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			fmt.Fprintln(errout, "usage: cluster [flags]")
			flags.SetOutput(errout)
			flags.PrintDefaults()
		}
		return opt, err
	}
	switch {
	case flags.NArg() > 0:
		return opt, fmt.Errorf("unexpected argument %q: use -dir to name a directory", flags.Arg(0))
	case opt.members != 3 && opt.members != 5:
		return opt, fmt.Errorf("-members %d: must be 3 or 5", opt.members)
	case opt.workers < 1 || opt.workers > 1000:
		return opt, fmt.Errorf("-workers %d: must be from 1 to 1000", opt.workers)
	case opt.timeout <= 0:
		return opt, fmt.Errorf("-timeout %v: must be positive", opt.timeout)
	}
	if opt.dir == "" {
		if opt.dir, err = GoSource(); err != nil {
			return opt, err
		}
	}
	if opt.dir, err = filepath.Abs(opt.dir); err == nil {
		opt.dir, err = filepath.EvalSymlinks(opt.dir)
	}
	if err != nil {
		return opt, fmt.Errorf("-dir: %w", err)
	}
	if opt.files, err = ListFiles(opt.dir); err != nil {
		return opt, fmt.Errorf("-dir: %w", err)
	}
	if len(opt.files) == 0 {
		return opt, fmt.Errorf("-dir %s: no .go file below it", opt.dir)
	}
	if err := checkReadable(opt.dir, opt.files); err != nil {
		return opt, fmt.Errorf("-dir: %w", err)
	}
	return opt, nil
}

// checkReadable returns an error if any of the files cannot be opened.
// Otherwise the workers would retry that file's job until the run times out.
func checkReadable(dir string, files []string) error {
	for _, file := range files {
		f, err := os.Open(filepath.Join(dir, filepath.FromSlash(file)))
		if err != nil {
			return err
		}
		f.Close()
	}
	return nil
}

// GoSource returns the directory that holds the source of Go's standard
// library.
func GoSource() (string, error) {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	dir := strings.TrimSpace(string(root))
	if err != nil || dir == "" {
		dir = build.Default.GOROOT
	}
	if dir == "" {
		return "", errors.New("cannot find GOROOT/src: use -dir to name a directory with .go files")
	}
	return filepath.Join(dir, "src"), nil
}

// ListFiles returns the .go files below dir, relative to it, in lexical order.
func ListFiles(dir string) (files []string, err error) {
	if info, err := os.Stat(dir); err != nil {
		return nil, err
	} else if !info.IsDir() {
		return nil, fmt.Errorf("%s is not a directory", dir)
	}
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || filepath.Ext(path) != ".go" {
			return err
		}
		rel, err := filepath.Rel(dir, path)
		files = append(files, filepath.ToSlash(rel))
		return err
	})
	return files, err
}
