// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/transfer"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/spf13/cobra"
)

// inspectCommand returns the command zkctl inspect, which reads a member's
// files or a backup without contacting a server.
func (g *localCommands) inspectCommand() *cobra.Command {
	var log bool
	var from, to, below string
	cmd := &cobra.Command{
		Use:   "inspect [--log] [--from PLACE] [--to PLACE] [--path PATH] FILE",
		Short: "Show what is in a data directory, a log or a backup",
		Long: "Check FILE and print what is in it. FILE is the directory of a member, its log or a part of that, a\n" +
			"snapshot, or a backup. It is only read, so the member may be running, and no server is needed. Access\n" +
			"control lists do not apply: if you may read the file, you see everything.\n" +
			"\n" +
			"With --log, print the requests in the log, one per line: entry, zxid, time, session, request, " +
			"and the error\n" +
			"if it was refused. PLACE is the number of an entry, a zxid such as 0x1f, or a time.",
		Example: "  zkctl inspect /var/lib/zk\n" +
			"  zkctl inspect --log --path /app --from 2026-01-31T03:00:00Z /var/lib/zk",
		Args: arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			after, err := placeInLog("from", from)
			if err != nil {
				return err
			}
			before, err := placeInLog("to", to)
			if err != nil {
				return err
			}
			if log || from != "" || to != "" || below != "" {
				_, err := zk.Inspect(cmd.Context(), args[0], func(r zk.LoggedRequest) error {
					if after(r) < 0 || before(r) > 0 || below != "" && !touches(r, below) {
						return nil
					}
					return g.out.printRequest(r)
				})
				return err
			}
			in, err := transfer.Inspect(cmd.Context(), args[0])
			if in.Kind == "" {
				return err
			}
			if no := g.out.printInspection(in, err); no != nil {
				return no
			}
			return err
		},
	}
	flags := cmd.Flags()
	flags.BoolVar(&log, "log", false, "print the requests in the log")
	flags.StringVar(&from, "from", "", "with --log: start at this `place`")
	flags.StringVar(&to, "to", "", "with --log: stop at this `place`")
	flags.StringVar(&below, "path", "", "with --log: only requests about this `path` and what is below it")
	return cmd
}

// placeInLog parses the value of --from or --to, which is an entry's index, a
// zxid or a time. It returns a function that compares a logged request with
// that position. The function's result is negative if the request is earlier,
// and positive if it is later. If text is empty, the result is always zero.
func placeInLog(flag, text string) (func(zk.LoggedRequest) int, error) {
	if text == "" {
		return func(zk.LoggedRequest) int { return 0 }, nil
	}
	if z, err := strconv.ParseInt(text, 0, 64); err == nil && strings.HasPrefix(text, "0x") {
		return func(r zk.LoggedRequest) int { return cmp.Compare(r.Zxid, zk.Zxid(z)) }, nil
	}
	if i, err := strconv.ParseUint(text, 10, 64); err == nil {
		return func(r zk.LoggedRequest) int { return cmp.Compare(r.Index, i) }, nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return nil, exit.Usagef("--%s %s: expected the number of an entry, a zxid such as 0x1f, "+
			"or a time such as 2026-01-31T03:00:00Z", flag, text)
	}
	return func(r zk.LoggedRequest) int { return r.Time.Compare(t) }, nil
}

func touches(r zk.LoggedRequest, below string) bool {
	for _, o := range r.Ops {
		if zkpath.Within(o.Path(), below) {
			return true
		}
	}
	return false
}

// stored is the form in which --output json prints a zk.Inspection.
type stored struct {
	Kind       string           `json:"kind"`
	Running    bool             `json:"running"`
	Member     string           `json:"member,omitempty"`
	Ensemble   string           `json:"ensemble,omitempty"`
	Layout     int              `json:"layout,omitempty"`
	Format     int              `json:"format,omitempty"`
	Voters     []string         `json:"voters,omitempty"`
	Observers  []string         `json:"observers,omitempty"`
	First      uint64           `json:"firstIndex,omitempty"`
	Last       uint64           `json:"lastIndex,omitempty"`
	Index      uint64           `json:"index,omitempty"`
	Term       uint64           `json:"term,omitempty"`
	Zxid       string           `json:"zxid,omitempty"`
	Time       time.Time        `json:"time,omitzero"`
	Znodes     int              `json:"znodes"`
	Ephemerals int              `json:"ephemerals"`
	Bytes      int64            `json:"bytes"`
	Sessions   []storedSession  `json:"sessions,omitempty"`
	Snapshots  []storedSnapshot `json:"snapshots,omitempty"`
	Error      string           `json:"error,omitempty"` // describes any damage that was found
}

type storedSession struct {
	ID         string `json:"id"`
	Name       string `json:"name,omitempty"`
	Member     string `json:"member"`
	Timeout    string `json:"timeout"`
	Ephemerals int    `json:"ephemerals"`
}

type storedSnapshot struct {
	Name  string `json:"name"`
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
	Bytes int64  `json:"bytes"`
	Error string `json:"error,omitempty"`
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func (p *printer) printInspection(in zk.Inspection, damage error) error {
	s := stored{
		Kind: in.Kind, Running: in.Running, Member: in.Member, Ensemble: in.Ensemble, Layout: in.Layout,
		Format: in.Format, First: in.First, Last: in.Last, Index: in.Index, Term: in.Term,
		Zxid: zxidText(in.Zxid), Time: in.Time.UTC(), Znodes: in.Znodes, Ephemerals: in.Ephemerals, Bytes: in.Bytes,
		Error: errorText(damage),
	}
	for _, p := range in.Peers {
		if p.Voter {
			s.Voters = append(s.Voters, p.ID)
		} else {
			s.Observers = append(s.Observers, p.ID)
		}
	}
	for _, i := range in.Sessions {
		s.Sessions = append(s.Sessions,
			storedSession{i.ID.String(), i.Name, i.Member, i.Timeout.String(), i.Ephemerals})
	}
	for _, i := range in.Snapshots {
		s.Snapshots = append(s.Snapshots, storedSnapshot{i.Name, i.Index, i.Term, i.Bytes, errorText(i.Err)})
	}
	if p.format == "json" {
		return p.printJSON(s)
	}
	return p.print(s.text())
}

// text formats the inspection for people, with one field per line. Fields that
// are not known are left out.
func (s *stored) text() string {
	var b strings.Builder
	line := func(name, format string, args ...any) {
		fmt.Fprintf(&b, "%-10s %s\n", name, fmt.Sprintf(format, args...))
	}
	line("kind", "%s", s.Kind)
	if s.Running {
		line("running", "a member is running on it, and may have written more since")
	}
	for _, f := range [...][2]string{
		{"member", s.Member}, {"ensemble", s.Ensemble}, {"voters", strings.Join(s.Voters, " ")},
		{"observers", strings.Join(s.Observers, " ")},
	} {
		if f[1] != "" {
			line(f[0], "%s", f[1])
		}
	}
	if s.Format > 0 {
		line("format", "%d", s.Format)
	}
	if s.Layout > 0 {
		line("layout", "%d, with the log %s", s.Layout, [...]string{1: "beside the votes", 2: "in segments"}[s.Layout])
	}
	if s.Last > 0 {
		line("log", "entries %d to %d", s.First, s.Last)
	}
	if s.Index > 0 {
		line("last entry", "%d, of term %d", s.Index, s.Term)
	}
	if s.Zxid != "" {
		line("zxid", "%s", s.Zxid)
	}
	if !s.Time.IsZero() {
		line("time", "%s", s.Time.Format(time.RFC3339))
	}
	if s.Znodes > 0 {
		line("znodes", "%d, of them %d ephemeral, with %d bytes", s.Znodes, s.Ephemerals, s.Bytes)
		line("sessions", "%d", len(s.Sessions))
	}
	for _, i := range s.Sessions {
		line("session", "%s, timeout %s, %d ephemerals, at %s %s", i.ID, i.Timeout, i.Ephemerals, i.Member, i.Name)
	}
	for _, i := range s.Snapshots {
		line("snapshot", "%s, up to entry %d, %d bytes", i.Name, i.Index, i.Bytes)
	}
	if s.Error == "" {
		line("checksums", "hold")
	} else {
		line("checksums", "do not hold")
	}
	return b.String()
}

// loggedRequest is the form in which --output json prints a request from a
// member's log.
type loggedRequest struct {
	Index   uint64    `json:"index"`
	Term    uint64    `json:"term"`
	Zxid    string    `json:"zxid,omitempty"`
	Time    time.Time `json:"time,omitzero"`
	Member  string    `json:"member,omitempty"`
	Session string    `json:"session,omitempty"`
	What    string    `json:"what"`
	Steps   []string  `json:"steps,omitempty"`
	Error   string    `json:"error,omitempty"`
}

func (p *printer) printRequest(r zk.LoggedRequest) error {
	l := loggedRequest{Index: r.Index, Term: r.Term, Zxid: zxidText(r.Zxid), Time: r.Time.UTC(), Member: r.Member,
		What: r.What}
	if r.Session != 0 {
		l.Session = r.Session.String()
	}
	for i, o := range r.Ops {
		path := ""
		if i < len(r.Paths) {
			path = r.Paths[i]
		}
		l.Steps = append(l.Steps, stepText(o, path))
	}
	if r.Code != 0 {
		l.Error = r.Code.Error()
	}
	if p.format == "json" {
		return p.printJSON(l)
	}
	when := "-"
	if !l.Time.IsZero() {
		when = l.Time.Format("2006-01-02T15:04:05.000Z07:00")
	}
	text := l.What
	if len(l.Steps) > 0 {
		text = strings.TrimPrefix(text+" ", "txn ") + strings.Join(l.Steps, "; ")
	}
	if l.Error != "" {
		text += ": " + l.Error
	}
	_, err := fmt.Fprintln(p.out, l.Index, orDash(l.Zxid), when, orDash(l.Session), text)
	return err
}

// shownData is the maximum number of bytes of a znode's data that inspect --log
// prints for one operation.
const shownData = 60

// stepText describes one operation of a logged request for people. It shortens
// long data, and leaves out options that have their usual values.
func stepText(o zk.Op, path string) string {
	all, _ := o.AppendText(nil)
	rest := strings.TrimPrefix(string(all), o.Name()+" "+strconv.QuoteToASCII(o.Path()))
	text := o.Name() + " " + plainPath(cmp.Or(path, o.Path()))
	if data := string(o.Data()); strings.HasPrefix(rest, ` "`) {
		rest = strings.TrimPrefix(rest, " "+strconv.QuoteToASCII(data))
		if n := shownData; len(data) > n {
			for n > shownData-utf8.UTFMax && !utf8.RuneStart(data[n]) { // the data may be binary
				n--
			}
			text += fmt.Sprintf(" %s... (%d bytes)", strconv.Quote(data[:n]), len(data))
		} else {
			text += " " + strconv.Quote(data)
		}
	}
	for _, usual := range [...]string{" persistent", " version -1", ` acl 31:"world:anyone"`} {
		rest = strings.Replace(rest, usual, "", 1)
	}
	return text + rest
}

// plainPath returns path for display. It adds quotes if the path contains a
// space, a semicolon or a character that needs escaping.
func plainPath(path string) string {
	if q := strconv.Quote(path); len(q) > len(path)+2 || strings.ContainsAny(path, " ;") {
		return q
	}
	return path
}
