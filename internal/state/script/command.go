// SPDX-License-Identifier: Apache-2.0

package script

import (
	"strconv"
	"strings"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
)

// command executes one line of a script, which has been split into the fields
// f. It offers the line to each group of commands in turn, and a group reports
// whether it recognized the first word. A line that no group recognizes is run
// as a transaction with a single operation.
func (g *player) command(f []string) {
	if g.openCommand(f) || g.sessionCommand(f) || g.ensembleCommand(f) || g.readCommand(f) || g.watchCommand(f) {
		return
	}
	g.txn(g.request(g.op(f)))
}

// report applies a request, and prints its result and its events.
func (g *player) report(q state.Request) state.Outcome {
	out := g.do(q)
	g.print("%v %s", out.Zxid, codeName(out.Code))
	g.events()
	return out
}

// attachZxid returns the AttachZxid of the named session, or 0 if the state has
// no record of the session.
func (g *player) attachZxid(name string) state.Zxid {
	if sess := g.Session(g.sessions[name]); sess != nil {
		return sess.AttachZxid
	}
	return 0
}

// openCommand handles the commands that open a session or select the current
// session. It reports whether f is such a command.
func (g *player) openCommand(f []string) bool {
	switch f[0] {
	case "as":
		g.current = f[1]
	case "open":
		ids := g.identities(f[2:])
		out := g.do(state.Request{
			Kind:     state.ReqOpen,
			Timeout:  g.number(option(f, "timeout", "10000")),
			Password: "pw",
			IDs:      ids,
			Limit:    g.number(option(f, "limit", "0")),
		})
		g.watching.Opened(out.ID, ids)
		g.sessions[f[1]], g.current = out.ID, f[1]
		g.print("%v %s", out.Zxid, codeName(out.Code))
	case "local":
		ids := g.identities(f[2:])
		id := state.LocalID | state.SessionID(len(g.sessions))
		g.watching.Opened(id, ids)
		g.sessions[f[1]], g.locals[f[1]], g.current = id, ids, f[1]
	case "upgrade":
		if out := g.report(state.Request{
			Kind:     state.ReqOpen,
			Session:  g.sessions[f[1]],
			Timeout:  10_000,
			Password: "pw",
			IDs:      g.locals[f[1]],
		}); out.Code == 0 {
			delete(g.locals, f[1])
		}
	default:
		return false
	}
	return true
}

// sessionCommand handles the commands that change or end a session. It reports
// whether f is such a command.
func (g *player) sessionCommand(f []string) bool {
	switch f[0] {
	case "close":
		g.report(state.Request{Kind: state.ReqClose, Session: g.sessions[f[1]], AttachZxid: g.attachZxid(f[1])})
	case "expire":
		g.report(state.Request{
			Kind:       state.ReqExpire,
			Session:    g.sessions[f[1]],
			AttachZxid: g.attachZxid(f[1]),
			Term:       uint64(g.number(option(f, "term", "1"))),
		})
	case "kill":
		g.report(state.Request{Kind: state.ReqKill, Session: g.sessions[f[1]]})
	case "attach":
		g.report(state.Request{
			Kind:     state.ReqAttach,
			Session:  g.sessions[f[1]],
			Timeout:  5000,
			Password: option(f, "password", "pw"),
			IDs:      g.identities(f[2:]),
		})
	case "auth":
		if out := g.report(state.Request{
			Kind:       state.ReqAuth,
			Session:    g.sessions[f[1]],
			AttachZxid: g.attachZxid(f[1]),
			IDs:        g.identities(f[2:]),
		}); out.Code == 0 {
			id := g.sessions[f[1]]
			g.watching.Identified(id, g.Session(id).IDs)
		}
	default:
		return false
	}
	return true
}

// ensembleCommand handles the commands that simulate what the ensemble does on
// its own, such as reaping a znode, and those that change the leader's stamp.
// It reports whether f is such a command.
func (g *player) ensembleCommand(f []string) bool {
	switch f[0] {
	case "reap":
		token := int64(0)
		if n := g.Find(f[1]); n != nil {
			token = int64(n.Czxid)
		}
		g.report(state.Request{
			Kind:  state.ReqReap,
			Path:  f[1],
			Token: state.Token(g.number(option(f, "token", strconv.FormatInt(token, 10)))),
			Term:  uint64(g.number(option(f, "term", "1"))),
		})
	case "member":
		g.report(state.Request{Kind: state.ReqMember, Member: state.Member{ID: f[1], Storage: f[2], Addr: f[3]}})
	case "clients":
		g.report(state.Request{Kind: state.ReqClients, Addr: strings.Join(f[1:], " ")})
	case "config":
		var servers []state.Server
		for _, s := range f[1:] {
			id, role, _ := strings.Cut(s, ":")
			servers = append(servers, state.Server{ID: id, Voter: role != "observer"})
		}
		g.Configure(servers)
		g.settle()
		g.events()
	case "time":
		g.stamp.Now += g.number(strings.TrimPrefix(f[1], "+"))
	case "quota":
		g.stamp.Quota = f[1] == "on"
	case "ttl":
		g.stamp.NoTTL = f[1] == "off"
	case "restore":
		old := g.State
		g.State = g.restored()
		g.watching.Replaced(old, g.State)
		g.events()
	default:
		return false
	}
	return true
}

// readCommand handles the commands that print a part of the state. It reports
// whether f is such a command.
func (g *player) readCommand(f []string) bool {
	switch f[0] {
	case "stat":
		n := g.Find(f[1])
		if n == nil {
			g.print("none")
			break
		}
		g.print("%s", g.stat(n.Stat()))
	case "get":
		n := g.Find(f[1])
		if n == nil {
			g.print("none")
			break
		}
		data := strconv.Quote(n.Data())
		if n.Null {
			data = "null"
		}
		for i, line := range strings.Split(data, `\n`) {
			g.print("%s", strings.Repeat("  ", min(i, 1))+line)
		}
	case "ls":
		var names []string
		if n := g.Find(f[1]); n != nil {
			state.ChildrenAfter(&n.Content, f[1], "", func(c *state.Znode) bool {
				names = append(names, printPath(zkpath.Base(c.Path())))
				return true
			})
		}
		g.print("[%s]", strings.Join(names, " "))
	case "getacl":
		ids := g.locals[g.current]
		if sess := g.Session(g.sessions[g.current]); sess != nil {
			ids = sess.IDs
		}
		list, _, code := g.GetACL(f[1], ids)
		if code != 0 {
			g.print("%s", codeName(code))
			break
		}
		for _, a := range list {
			if a.Perm&^state.PermAll != 0 {
				g.print("%d %s:%s", a.Perm, a.Scheme, a.ID)
			} else {
				g.print("%v %s:%s", a.Perm, a.Scheme, a.ID)
			}
		}
	case "zxid":
		g.print("%v", g.Zxid)
	case "bytes":
		size := g.Size()
		g.print("%d znodes, %d bytes", size.Znodes, size.Bytes)
	default:
		return false
	}
	return true
}

// watchCommand handles the commands that set, remove or count watches. It
// reports whether f is such a command.
func (g *player) watchCommand(f []string) bool {
	switch f[0] {
	case "watch":
		if id := g.sessions[f[1]]; g.Session(id) == nil && g.locals[f[1]] == nil {
			g.print("no session")
			break
		}
		g.watching.Watch(f[1], g.sessions[f[1]], f[2], f[3])
	case "unwatch", "checkwatch":
		if g.watching.Unwatch(f[1], g.sessions[f[1]], f[2], f[3], f[0] == "checkwatch") {
			g.print("ok")
		} else {
			g.print("-121 no such watch")
		}
	case "watches":
		g.print("%d", g.watching.Watches())
	default:
		return false
	}
	return true
}
