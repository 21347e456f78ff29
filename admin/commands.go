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

// ZooKeeper is what the handler needs from a *wire.Server.
type ZooKeeper interface {
	// Figures yields ZooKeeper's metrics by their names.
	Figures(ctx context.Context) iter.Seq2[string, any]

	// Commands lists the AdminServer's commands.
	Commands() []string

	// Command answers one of them with the fields of its JSON. Only if change is
	// set may it change something.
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

// wholeTree lists the commands that send or replace the whole tree, in the
// format of Member.Backup.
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

// auditCommand records a command that may have changed the server. The member does not
// see those.
func auditCommand(c *call, name string, failed bool) {
	var outcome error
	if failed {
		outcome = zk.ErrBadArguments
	}
	if s, err := c.sessions().local(); err == nil {
		s.Listener().Audit("command", outcome, slog.String("command", name))
	}
}
