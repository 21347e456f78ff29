// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"html"
	"iter"
	"log/slog"
	"net/http"

	"github.com/zk/zk"
)

// ZooKeeper is the part of a *wire.Server that the handler uses to serve
// ZooKeeper's metrics and the commands of ZooKeeper's AdminServer. See
// [Handler.ZooKeeper].
type ZooKeeper interface {
	// Figures yields the name and the value of each of ZooKeeper's metrics.
	Figures(ctx context.Context) iter.Seq2[string, any]

	// Commands returns the names of the AdminServer commands.
	Commands() []string

	// Command runs the named AdminServer command, and returns the fields of its
	// JSON response. The command may modify state only if change is true.
	Command(ctx context.Context, name string, args map[string][]string, change bool) map[string]any
}

var errNoCommands = reject(http.StatusNotFound, "NoCommands",
	"ZooKeeper's commands are there when Handler.ZooKeeper is a *wire.Server, which need not serve")

// listCommands sends a page with a link to each command, as ZooKeeper's
// AdminServer does.
func listCommands(c *call) error {
	if c.h.ZooKeeper == nil {
		return errNoCommands
	}
	up := "commands/"
	if c.r.URL.Path[len(c.r.URL.Path)-1] == '/' {
		up = ""
	}
	c.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	fmt.Fprint(c.w, "<!doctype html>\n<title>Commands</title>\n")
	for _, name := range c.h.ZooKeeper.Commands() {
		name = html.EscapeString(name)
		fmt.Fprintf(c.w, "<a href=\"%s%s\">%[2]s</a><br>\n", up, name)
	}
	return nil
}

// wholeTree has the handlers of the AdminServer commands that download or
// replace the whole tree. These commands use the format of Member.Backup.
var wholeTree = map[string]func(*call) error{
	"snapshot": getBackup, "snap": getBackup, "restore": restoreBackup, "rest": restoreBackup,
}

func runCommand(c *call) error {
	if c.rest == "" {
		return listCommands(c)
	}
	name := c.argument()
	if serve, ok := wholeTree[name]; ok {
		if c.caller.Access < Operate {
			return reject(http.StatusForbidden, "ReadOnly", name+" requires operate access")
		}
		return serve(c)
	}
	if c.h.ZooKeeper == nil {
		return errNoCommands
	}
	answer := c.h.ZooKeeper.Command(c.r.Context(), name, c.query, c.r.Method == http.MethodPost)
	if c.r.Method == http.MethodPost {
		auditCommand(c, name, answer["error"] != nil)
	}
	c.w.Header().Set("Content-Type", "application/json")
	e := json.NewEncoder(c.w)
	e.SetIndent("", "  ")
	e.Encode(answer)
	return nil
}

// auditCommand writes an audit record for an AdminServer command that may have
// changed the server's state. Such commands bypass the member, so the member
// cannot record them itself.
func auditCommand(c *call, name string, failed bool) {
	var outcome error
	if failed {
		outcome = zk.ErrBadArguments
	}
	if s, err := c.sessions().local(); err == nil {
		s.Listener().Audit("command", outcome, slog.String("command", name))
	}
}
