// SPDX-License-Identifier: Apache-2.0

package script

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/state"
)

// Watching is the watch implementation that a script drives. Play tells it
// about sessions and changes, and asks it which events the watchers have
// received.
type Watching interface {
	Opened(id state.SessionID, ids []state.Identity)
	Identified(id state.SessionID, ids []state.Identity)
	Changed(s *state.State)         // s.Changes and s.Ended hold the effects of a request
	Replaced(old, now *state.State) // a snapshot has replaced the state
	Heard() []string                // returns the events received since the previous call
	Watch(name string, id state.SessionID, kind, path string)
	Unwatch(name string, id state.SessionID, kind, path string, dry bool) bool
	Watches() int
}

// Play runs the given script on a new state. It returns a copy of the script in
// which each command's expected output is replaced by its actual output.
//
// After every command, Play passes the state to the callback named each. If the
// callback returns an error, Play stops.
func Play(text string, w Watching, each func(*state.State) error) (now string, err error) {
	defer func() {
		if f, ok := recover().(failure); ok {
			err = f
		}
	}()
	g := &player{
		State:    state.New(),
		watching: w,
		sessions: map[string]state.SessionID{},
		locals:   map[string][]state.Identity{},
	}
	g.stamp = state.Stamp{Now: 1000, Format: state.NewestFormat, Term: 1}
	g.Format = g.stamp.Format // set the format first, so that zxids start at 0 instead of at the clock
	g.OpenEpoch(state.Epoch{Cluster: "c", Members: []state.Member{{ID: "m1", Storage: "s1", Addr: "a1"}}}, g.stamp)
	g.Configure([]state.Server{{ID: "m1", Voter: true}})
	g.settle()
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	var out []string
	for i := 0; i < len(lines); {
		from := i
		for i++; lines[from] == "txn" && lines[i-1] != "end"; i++ {
		}
		g.line = lines[from]
		out = append(out, lines[from:i]...)
		if g.line != "" && g.line[0] != '#' {
			g.out = nil
			g.run(lines[from:i])
			out = append(out, g.out...)
			if err := each(g.State); err != nil {
				return "", fmt.Errorf("%s: %w", g.line, err)
			}
		}
		for i < len(lines) && strings.HasPrefix(lines[i], "\t") {
			i++
		}
	}
	return strings.Join(out, "\n") + "\n", nil
}

// failure is the panic value that reports a mistake in a script. Play recovers
// it and returns it as an error.
type failure struct{ error }

type player struct {
	*state.State
	stamp    state.Stamp
	watching Watching
	sessions map[string]state.SessionID
	locals   map[string][]state.Identity // the identities of local sessions, by name
	current  string
	line     string
	out      []string
}

func (g *player) fail(format string, args ...any) {
	panic(failure{fmt.Errorf("%s: "+format, append([]any{g.line}, args...)...)})
}

func (g *player) print(format string, args ...any) {
	g.out = append(g.out, "\t"+fmt.Sprintf(format, args...))
}

// events prints the events that watchers have received.
func (g *player) events() {
	for _, e := range g.watching.Heard() {
		g.print("  %s", e)
	}
}

// settle passes the effects of the last request to the watch implementation,
// and then clears them from the state.
func (g *player) settle() {
	g.watching.Changed(g.State)
	g.Changes, g.Ended = nil, nil
}

func (g *player) do(q state.Request) state.Outcome {
	g.Advance(g.stamp)
	out := g.Apply(state.AppendRequest(nil, &q), "m1", g.stamp)
	g.settle()
	return out
}

// restored writes a snapshot of the state, and returns a new state that was
// read from that snapshot.
func (g *player) restored() *state.State {
	var b bytes.Buffer
	f := g.Freeze()
	_, err := f.Write(&b, func(fn func()) { fn() })
	for f.View.Close(7) {
	}
	if err != nil {
		g.fail("%v", err)
	}
	s, err := state.ReadSnapshot(&b)
	if err != nil {
		g.fail("%v", err)
	}
	return s
}

// run executes one command, or one transaction from "txn" to "end".
func (g *player) run(lines []string) {
	if lines[0] != "txn" {
		g.command(g.fields(lines[0]))
		return
	}
	var ops []state.Op
	for _, line := range lines[1 : len(lines)-1] {
		ops = append(ops, g.op(g.fields(line)))
	}
	g.txn(g.request(ops...))
}

// request returns the request that runs ops as one transaction of the current
// session.
func (g *player) request(ops ...state.Op) state.Request {
	if ids, local := g.locals[g.current]; local {
		return state.Request{Kind: state.ReqLocal, IDs: ids, Ops: ops}
	}
	q := state.Request{Kind: state.ReqTxn, Session: g.sessions[g.current], Ops: ops}
	if sess := g.Session(q.Session); sess != nil {
		q.AttachZxid = sess.AttachZxid
	}
	return q
}

// fields splits a line at spaces. A quoted Go string in the line is unquoted,
// and may contain spaces.
func (g *player) fields(line string) (f []string) {
	for line = strings.TrimSpace(line); line != ""; line = strings.TrimLeft(line, " ") {
		word := ""
		for line != "" && line[0] != ' ' {
			if line[0] != '"' {
				word += line[:1]
				line = line[1:]
				continue
			}
			q, err := strconv.QuotedPrefix(line)
			if err != nil {
				g.fail("%s: %v", line, err)
			}
			u, _ := strconv.Unquote(q)
			word += u
			line = line[len(q):]
		}
		f = append(f, word)
	}
	return f
}

func (g *player) number(s string) int64 {
	n, err := strconv.ParseInt(s, 0, 64)
	if err != nil {
		g.fail("%v", err)
	}
	return n
}

// option returns the value of an option in a command. It searches the command's
// fields, f, for one of the form key=value. If there is none, it returns a
// default value, which is the argument named otherwise.
func option(f []string, key, otherwise string) string {
	for _, s := range f {
		if v, ok := strings.CutPrefix(s, key+"="); ok {
			return v
		}
	}
	return otherwise
}

func (g *player) acl(s string) []state.ACL {
	switch s {
	case "open":
		return state.OpenACL()
	case "creator":
		return []state.ACL{{Perm: state.PermAll, Scheme: state.SchemeAuth}}
	case "none":
		return []state.ACL{}
	}
	var list []state.ACL
	for part := range strings.SplitSeq(s, ",") {
		perms, rest, _ := strings.Cut(part, ":")
		scheme, id, _ := strings.Cut(rest, ":")
		var p state.Perm
		if n, err := strconv.ParseUint(perms, 10, 32); err == nil {
			p = state.Perm(n)
		} else {
			for _, l := range perms {
				p |= map[rune]state.Perm{
					'r': state.PermRead,
					'w': state.PermWrite,
					'c': state.PermCreate,
					'd': state.PermDelete,
					'a': state.PermAdmin,
				}[l]
			}
		}
		list = append(list, state.ACL{Perm: p, Scheme: scheme, ID: id})
	}
	return list
}

func (g *player) op(f []string) state.Op {
	o := state.Op{Path: f[1], Version: int32(g.number(option(f, "v", "-1")))}
	data := func(text string) {
		o.Null = text == "null"
		if !o.Null {
			o.Data = text
		}
	}
	switch f[0] {
	case "create":
		o.Kind, o.Version = state.Create, 0
		data(option(f, "data", ""))
		for _, s := range f[2:] {
			o.Mode |= map[string]state.CreateMode{
				"ephemeral":  state.Ephemeral,
				"sequential": state.Sequential,
				"container":  state.Container,
				"parents":    state.Parents,
			}[s]
			switch key, v, _ := strings.Cut(s, "="); key {
			case "null":
				data("null")
			case "mode":
				o.Mode = state.CreateMode(g.number(v))
			case "ttl":
				o.N, o.HasTTL = g.number(v), true
			case "acl":
				o.ACL = g.acl(v)
			}
		}
	case "set":
		o.Kind = state.Set
		data(f[2])
	case "delete":
		o.Kind = state.Delete
	case "check":
		o.Kind = state.Check
	case "setacl":
		o.Kind, o.ACL = state.SetACL, g.acl(f[2])
	case "deltree":
		o.Kind = state.DeleteTree
	case "created":
		o.Kind, o.Token = state.CheckCreated, state.Token(g.number(f[2]))
	case "absent":
		o.Kind = state.CheckAbsent
	case "children":
		o.Kind, o.N = state.CheckChildren, g.number(f[3])
		for o.Cmp.String() != f[2] {
			o.Cmp++
		}
	default:
		g.fail("unknown command %q", f)
	}
	return o
}

func (g *player) txn(q state.Request) {
	out := g.do(q)
	if len(q.Ops) == 1 && out.Code == 0 {
		g.print("%v ok%s", out.Zxid, created(q.Ops[0], out.Steps[0]))
	} else {
		g.print("%v %s", out.Zxid, codeName(out.Code))
		if len(q.Ops) > 1 {
			for i, s := range out.Steps {
				line := fmt.Sprintf("  %s %s", q.Ops[i].Kind, codeName(s.Code)) + created(q.Ops[i], s)
				if s.Code == 0 && out.Code == 0 && (q.Ops[i].Kind == state.Set || q.Ops[i].Kind == state.SetACL) {
					line += fmt.Sprintf(" version=%d aversion=%d", s.Stat.Version, s.Stat.Aversion)
				}
				g.print("%s", line)
			}
		}
	}
	g.events()
}

func created(o state.Op, r state.Result) string {
	if o.Kind == state.Create && r.Code == 0 && r.Path != "" {
		return " " + printPath(r.Path)
	}
	return ""
}

func printPath(p string) string {
	if strconv.Quote(p) != `"`+p+`"` || strings.Contains(p, " ") {
		return strconv.Quote(p)
	}
	return p
}

func codeName(c state.Code) string {
	if c == 0 {
		return "ok"
	}
	return fmt.Sprintf("%d %s", int(c), c.Error())
}

func (g *player) identities(f []string) (ids []state.Identity) {
	for _, s := range f {
		scheme, id, ok := strings.Cut(s, ":")
		if !ok {
			continue
		}
		if scheme == state.SchemeDigest {
			id = state.DigestID(id)
		}
		ids = append(ids, state.Identity{Scheme: scheme, ID: id})
	}
	return ids
}

// stat formats a Stat for a script's output. It shows the owner by its name in
// the script, because scripts do not deal with session IDs.
func (g *player) stat(s state.Stat) string {
	owner := "-"
	for name, id := range g.sessions {
		if id == s.Owner {
			owner = name
		}
	}
	return fmt.Sprintf("czxid=%d mzxid=%d pzxid=%d ctime=%d mtime=%d version=%d cversion=%d aversion=%d owner=%s "+
		"length=%d children=%d",
		s.Czxid, s.Mzxid, s.Pzxid, s.Ctime, s.Mtime, s.Version, s.Cversion, s.Aversion,
		owner, s.DataLength, s.NumChildren)
}

// Difference describes the first line at which the actual result of a script
// differs from the expected result, for use in a test's failure message.
func Difference(got, want string) string {
	a, b := strings.Split(got, "\n"), strings.Split(want, "\n")
	command := ""
	for i := 0; i < len(a) && i < len(b); i++ {
		if a[i] != b[i] {
			return fmt.Sprintf("line %d, %s\n got: %s\nwant: %s", i+1, command, a[i], b[i])
		}
		if !strings.HasPrefix(a[i], "\t") {
			command = a[i]
		}
	}
	return fmt.Sprintf("%d lines, want %d", len(a), len(b))
}
