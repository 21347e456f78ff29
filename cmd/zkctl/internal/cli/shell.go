// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/peterh/liner"
	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/interrupt"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/spf13/cobra"
)

// shell runs a sequence of commands in one session. The commands come from a
// script, or from a user at a terminal.
type shell struct {
	conn   *connector
	out    *printer
	stdin  *input
	events *eventPrinter

	life     context.Context // lasts as long as the program; Ctrl-C does not cancel it
	commands func() *cobra.Command
	execute  func(ctx context.Context, args []string) error
	check    func(ctx context.Context, args []string) error // validates a command without running it

	file    string // --file
	syntax  string // --syntax
	running bool
	reading bool // a script is being read, and none of its commands has failed; see Main
	history []string
}

// run reads and executes commands until the input ends. On a terminal, it
// starts an interactive shell with a line editor. With --file, or without a
// terminal, it runs the input as a script, which stops at the first command
// that fails.
func (s *shell) run() error {
	if s.syntax != syntaxAuto && s.syntax != syntaxSh && s.syntax != syntaxZkCli {
		return exit.Usagef("--syntax %s: expected auto, sh or zkcli", s.syntax)
	}
	s.stdin.literal = s.syntax == syntaxZkCli
	s.running, s.conn.shared, s.stdin.hasCommands, s.events.background = true, true, true, s.life
	ctx := s.life
	if s.file != "" || !isTerminal(s.stdin.in) {
		return s.runScript(ctx)
	}
	line := &lineEditor{State: liner.NewLiner(), prompts: s.out.err}
	defer line.Close()
	s.stdin.ask = line.readLine
	line.SetCtrlCAborts(true)
	line.SetTabCompletionStyle(liner.TabPrints)
	line.SetWordCompleter(func(text string, pos int) (string, []string, string) {
		return s.completeWord(ctx, text, pos)
	})
	history := historyFile()
	if f, err := os.Open(history); err == nil {
		line.ReadHistory(f)
		f.Close()
	}
	defer func() {
		if f, err := os.OpenFile(history, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600); err == nil {
			line.WriteHistory(f)
			f.Close()
		}
	}()
	fmt.Fprintf(s.out.err, "zkctl on %s; help shows the commands, quit exits\n", s.conn.servers)
	for {
		interrupt.Accept() // Ctrl-C cancels only the current command, so the shell continues
		text, err := line.readLine("zk> ")
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, liner.ErrPromptAborted), errors.Is(err, context.Canceled):
			continue
		case errors.Is(err, io.EOF):
			fmt.Fprintln(s.out.err)
			return nil
		case err != nil:
			return err
		}
		words, differs, err := parseLine(text, s.syntax)
		if differs {
			s.out.Notef(differsNote)
		}
		if err == nil && len(words) == 0 {
			continue
		}
		if len(words) > 0 && words[0] != "addauth" { // keep passwords out of the history
			line.AppendHistory(text)
			s.history = append(s.history, text)
		}
		if err == nil {
			if words[0] == "quit" || words[0] == "exit" {
				return nil
			}
			err = untilSignal(s.execute, words)
		}
		if err != nil && exit.Code(err) != exit.Interrupted {
			fmt.Fprintf(s.out.err, "%v\n", err)
		}
	}
}

func (s *shell) connectCommand() *cobra.Command {
	return &cobra.Command{
		Use: "connect HOST:PORT[,HOST:PORT...][/CHROOT]", Short: "Connect to other servers, in a new session",
		Args: arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			before := s.conn.servers
			s.conn.close()
			s.conn.servers = args[0]
			_, cancel, _, err := s.conn.dial(cmd.Context())
			if err != nil {
				s.conn.servers = before
				return err
			}
			cancel()
			return nil
		},
	}
}

func (s *shell) closeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "close", Short: "Close the session, and with it its ephemeral znodes", Args: arguments(0, 0),
		RunE: func(*cobra.Command, []string) error { s.conn.close(); return nil },
	}
}

func (s *shell) historyCommand() *cobra.Command {
	return &cobra.Command{
		Use: "history", Short: "List earlier commands, with their numbers", Args: arguments(0, 0),
		RunE: func(*cobra.Command, []string) error {
			var b strings.Builder
			for i, text := range s.history {
				fmt.Fprintf(&b, "%d %s\n", i, text)
			}
			return s.out.print(b.String())
		},
	}
}

func (s *shell) redoCommand() *cobra.Command {
	return &cobra.Command{
		Use: "redo NUMBER", Short: "Run an earlier command again", Args: arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := strconv.Atoi(args[0])
			if err != nil || n < 0 || n >= len(s.history) {
				return exit.Usagef("there is no command %s: see history", args[0])
			}
			words, _, err := parseLine(s.history[n], s.syntax)
			if err != nil || words[0] == "redo" {
				return errors.Join(err, exit.Usagef("%q cannot be run again", s.history[n]))
			}
			return s.execute(cmd.Context(), words)
		},
	}
}

func (s *shell) printWatchesCommand() *cobra.Command {
	return &cobra.Command{
		Use: "printwatches on|off", Short: "Choose whether changes found by -w are printed", Args: arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] != "on" && args[0] != "off" {
				return exit.Usagef("usage: %s", cmd.Use)
			}
			s.events.quiet.Store(args[0] == "off")
			return nil
		},
	}
}

func (s *shell) addWatchCommand() *cobra.Command {
	var mode string
	cmd := &cobra.Command{
		Use:   "addWatch [-m PERSISTENT|PERSISTENT_RECURSIVE] PATH",
		Short: "Watch a znode and its subtree in the background",
		Args:  arguments(1, 1),
		RunE: s.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			kind, ok := map[string]zk.WatchKind{
				"PERSISTENT": zk.WatchNode, "PERSISTENT_RECURSIVE": zk.WatchSubtree,
			}[strings.ToUpper(mode)]
			if !ok {
				return exit.Usagef("-m %s: expected PERSISTENT or PERSISTENT_RECURSIVE", mode)
			}
			// Ping first, so that the command fails after --timeout if the
			// server does not respond. The watch cannot use that deadline,
			// because it outlives the command.
			if err := c.Ping(ctx); err != nil {
				return err
			}
			w, err := c.Watch(s.life, args[0], kind)
			if err != nil {
				return err
			}
			go func() {
				for ev := range w.Events() {
					s.events.notify(ev)
				}
			}()
			return nil
		}),
		ValidArgsFunction: s.conn.complete,
	}
	cmd.Flags().StringVarP(&mode, "mode", "m", "PERSISTENT_RECURSIVE",
		"PERSISTENT for the znode and its list of children only")
	return cmd
}

func (s *shell) addAuthCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "addauth SCHEME CREDENTIAL",
		Short: "Add an identity, such as digest user:password",
		Args:  arguments(2, 2),
		RunE: s.conn.connected(func(ctx context.Context, c *tree.Client, args []string) error {
			if err := c.AddAuth(ctx, zk.Auth{Scheme: args[0], Cred: []byte(args[1])}); err != nil {
				return err
			}
			// Remember the identity for the next session, in case this one expires.
			s.conn.auth = append(s.conn.auth, args[0]+":"+args[1])
			return nil
		}),
	}
}

// completeWord implements Tab completion in the interactive shell. It suggests
// command names for the first word of a line, and znode paths for later words.
func (s *shell) completeWord(ctx context.Context, text string, pos int) (head string, list []string, tail string) {
	start := strings.LastIndexAny(text[:pos], " \t") + 1
	head, word, tail := text[:start], text[start:pos], text[pos:]
	if strings.TrimSpace(head) != "" {
		if strings.HasPrefix(word, "-") {
			return head, nil, tail
		}
		return head, s.conn.pathsLike(ctx, word), tail
	}
	for _, cmd := range s.commands().Commands() {
		if strings.HasPrefix(cmd.Name(), word) && !cmd.Hidden {
			list = append(list, cmd.Name()+" ")
		}
	}
	return head, list, tail
}

func historyFile() string {
	if f := os.Getenv("ZKCTL_HISTORY"); f != "" {
		return f
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return os.DevNull
	}
	return filepath.Join(home, ".zkctl_history")
}
