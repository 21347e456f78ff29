// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/interrupt"
	"github.com/zk/zk/internal/platform/busyfile"
	"github.com/spf13/cobra"
)

func (g *znodeCommands) editCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "edit PATH",
		Short: "Edit the data of a znode in your editor",
		Long: "Open the data of a znode in $VISUAL, $EDITOR or vi, and write back what you save. If another client\n" +
			"changes the znode in the meantime, nothing is written, and the error says which file has your text.",
		Args: arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx := context.WithoutCancel(cmd.Context()) // the editor handles interrupts
			defer interrupt.AcceptForChild(!g.conn.shared)
			c, err := g.conn.Session(ctx)
			if err != nil {
				return err
			}
			var old []byte
			var st zk.Stat
			if err := c.WithTimeout(ctx, func(ctx context.Context) (err error) {
				old, st, err = c.Get(ctx, args[0])
				return err
			}); err != nil {
				return err
			}
			f, err := os.CreateTemp("", "zkctl-*"+path.Ext(args[0])) // editors choose a mode by the extension
			if err != nil {
				return err
			}
			_, err = f.Write(old)
			if closed := f.Close(); err == nil {
				err = closed
			}
			var saved []byte
			if err == nil {
				saved, err = g.edit(f.Name())
			}
			// Many editors add a final newline. Remove it unless the original
			// data had one.
			if !bytes.HasSuffix(old, []byte("\n")) {
				saved = bytes.TrimSuffix(saved, []byte("\n"))
			}
			if err != nil || bytes.Equal(saved, old) {
				busyfile.Remove(f.Name())
				if err == nil {
					g.out.Notef("nothing was changed")
				}
				return err
			}
			if err := c.WithTimeout(ctx, func(ctx context.Context) error {
				_, err := c.Set(ctx, args[0], saved, st.Version)
				return err
			}); err != nil {
				return fmt.Errorf("%w; your text is in %s", err, f.Name())
			}
			return busyfile.Remove(f.Name())
		},
		ValidArgsFunction: g.conn.complete,
	}
}

// edit opens a file in the user's editor, and returns the file's contents after
// the editor has exited.
func (g *znodeCommands) edit(file string) ([]byte, error) {
	words, err := splitWords(envOr("VISUAL", envOr("EDITOR", "vi")))
	if err != nil || len(words) == 0 {
		return nil, exit.Usagef("$VISUAL or $EDITOR is not a command")
	}
	editor := exec.Command(words[0], append(words[1:], file)...)
	editor.Stdin, editor.Stdout, editor.Stderr = g.stdin.in, g.out.stdout, g.out.stderr
	if err := editor.Run(); err != nil {
		return nil, exit.Usagef("%s: %w", words[0], err)
	}
	return os.ReadFile(file)
}
