// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"text/tabwriter"
	"time"
	"unicode/utf8"

	"github.com/zk/zk"
)

// printer writes all of zkctl's output. Data goes to the standard output, and
// messages go to the standard error, so that scripts can parse the data.
type printer struct {
	out, err       io.Writer // wrap stdout and stderr, so that a signal aborts a blocked write
	stdout, stderr io.Writer // the underlying streams, which child processes inherit
	format         string    // the value of --output: text, json or raw
	shown          time.Time // when progress was last shown
}

// Notef prints a message for the user to the standard error.
func (p *printer) Notef(format string, args ...any) {
	fmt.Fprintf(p.err, "zkctl: %s\n", fmt.Sprintf(format, args...))
}

// jsonStat is a Stat as --output json prints it.
type jsonStat struct {
	Czxid          string `json:"czxid"`
	Mzxid          string `json:"mzxid"`
	Pzxid          string `json:"pzxid"`
	Ctime          string `json:"ctime"`
	Mtime          string `json:"mtime"`
	Version        int32  `json:"version"`
	Cversion       int32  `json:"cversion"`
	Aversion       int32  `json:"aversion"`
	EphemeralOwner string `json:"ephemeralOwner"`
	DataLength     int    `json:"dataLength"`
	NumChildren    int    `json:"numChildren"`
}

func toJSON(st zk.Stat) *jsonStat {
	return &jsonStat{st.Czxid.String(), st.Mzxid.String(), st.Pzxid.String(), st.Ctime.UTC().Format(time.RFC3339Nano),
		st.Mtime.UTC().Format(time.RFC3339Nano),
		st.Version, st.Cversion, st.Aversion, st.EphemeralOwner.String(), st.DataLength, st.NumChildren}
}

// jsonZnode is the form in which --output json prints a znode.
type jsonZnode struct {
	Path     string    `json:"path"`
	Data     *string   `json:"data"`
	Encoding string    `json:"encoding,omitempty"` // base64 where the data is not text
	Stat     *jsonStat `json:"stat,omitempty"`
}

func (p *printer) printJSON(v any) error {
	e := json.NewEncoder(p.out)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}

// Progress shows how far a long-running command has got. On a terminal, each
// call overwrites the same line, and an empty text clears that line. Without a
// terminal, Progress prints an occasional message instead.
func (p *printer) Progress(text string) {
	if !isTerminalFile(p.stderr) {
		p.logProgress(text)
		return
	}
	if text != "" && time.Since(p.shown) < 200*time.Millisecond {
		return
	}
	if text != "" || !p.shown.IsZero() {
		fmt.Fprintf(p.err, "\r\x1b[K%s", text)
	}
	p.shown = time.Now()
}

// during runs step, a function that cannot report its own progress. Until step
// returns, during shows a progress line with the given description and the
// elapsed time.
func (p *printer) during(what string, step func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		step()
	}()
	defer p.Progress("")
	for began := time.Now(); ; {
		p.Progress(fmt.Sprintf("%s: %v so far", what, time.Since(began).Round(time.Second)))
		select {
		case <-done:
			return
		case <-time.After(time.Second):
		}
	}
}

// progressInterval is the time between two progress messages if the standard
// error is not a terminal.
const progressInterval = 5 * time.Second

// logProgress implements Progress if the standard error is not a terminal. It
// prints at most one message per progressInterval, and none for a step that
// finishes within the first interval.
func (p *printer) logProgress(text string) {
	switch {
	case text == "":
		p.shown = time.Time{}
	case p.shown.IsZero():
		p.shown = time.Now()
	case time.Since(p.shown) >= progressInterval:
		p.Notef("%s", text)
		p.shown = time.Now()
	}
}

func statText(st zk.Stat) string {
	var b bytes.Buffer
	for _, f := range [...]struct {
		name  string
		value any
	}{
		{"cZxid", st.Czxid}, {"ctime", st.Ctime.UTC().Format(time.RFC3339Nano)}, {"mZxid", st.Mzxid},
		{"mtime", st.Mtime.UTC().Format(time.RFC3339Nano)},
		{"pZxid", st.Pzxid}, {"cversion", st.Cversion}, {"dataVersion", st.Version}, {"aclVersion", st.Aversion},
		{"ephemeralOwner", st.EphemeralOwner}, {"dataLength", st.DataLength}, {"numChildren", st.NumChildren},
	} {
		fmt.Fprintf(&b, "%s = %v\n", f.name, f.value)
	}
	return b.String()
}

func (p *printer) printNames(names []string, st *zk.Stat) error {
	if p.format == "json" {
		if st == nil {
			return p.printJSON(append([]string{}, names...))
		}
		return p.printJSON(struct {
			Children []string  `json:"children"`
			Stat     *jsonStat `json:"stat"`
		}{append([]string{}, names...), toJSON(*st)})
	}
	var b bytes.Buffer
	for _, n := range names {
		b.WriteString(n)
		b.WriteByte('\n')
	}
	if st != nil {
		b.WriteString(statText(*st))
	}
	_, err := b.WriteTo(p.out)
	return err
}

func (p *printer) printZnode(path string, data []byte, st zk.Stat, withStat bool) error {
	if p.format == "json" {
		z := jsonZnode{Path: path, Stat: toJSON(st)}
		if data != nil {
			z.Data, z.Encoding = jsonData(string(data))
		}
		return p.printJSON(z)
	}
	if p.format == "text" && !bytes.HasSuffix(data, []byte("\n")) {
		data = append(data, '\n')
	}
	if _, err := p.out.Write(data); err != nil || !withStat {
		return err
	}
	_, err := io.WriteString(p.out, statText(st))
	return err
}

func (p *printer) printStat(path string, st zk.Stat) error {
	if p.format == "json" {
		return p.printJSON(struct {
			Path string    `json:"path"`
			Stat *jsonStat `json:"stat"`
		}{path, toJSON(st)})
	}
	_, err := io.WriteString(p.out, statText(st))
	return err
}

func (p *printer) printPath(path string, st zk.Stat, hasStat bool) error {
	if p.format == "json" && !hasStat {
		return p.printJSON(struct {
			Path string `json:"path"`
		}{path})
	}
	if p.format == "json" {
		return p.printStat(path, st)
	}
	_, err := fmt.Fprintln(p.out, path)
	return err
}

func (p *printer) printEvent(ev zk.Event) error { return p.printChange(ev, nil) }

// printChange prints an event, with the znode's data unless z is nil.
func (p *printer) printChange(ev zk.Event, z *zk.Znode) error {
	if p.format == "json" {
		line := struct {
			Type     string    `json:"type"`
			Path     string    `json:"path"`
			Zxid     string    `json:"zxid,omitempty"`
			Data     *string   `json:"data,omitempty"`
			Encoding string    `json:"encoding,omitempty"`
			Stat     *jsonStat `json:"stat,omitempty"`
		}{Type: ev.Type.String(), Path: ev.Path, Zxid: zxidText(ev.Zxid)}
		if z != nil {
			line.Data, line.Encoding = jsonData(z.Data)
			line.Stat = toJSON(z.Stat)
		}
		return p.printJSON(line)
	}
	words := []any{ev.Type, ev.Path, zxidText(ev.Zxid)}
	if z != nil {
		words = append(words, strconv.Quote(z.Data))
	}
	_, err := fmt.Fprintln(p.out, words...)
	return err
}

// jsonData prepares a znode's data for JSON output. Valid UTF-8 is returned
// unchanged. Other data is returned in base64, and encoding is then "base64".
func jsonData(data string) (text *string, encoding string) {
	if !utf8.ValidString(data) {
		data, encoding = base64.StdEncoding.EncodeToString([]byte(data)), "base64"
	}
	return &data, encoding
}

// zxidText formats a zxid. It returns "" if the server has sent none.
func zxidText(z zk.Zxid) string {
	if z <= 0 {
		return ""
	}
	return z.String()
}

// print writes text to the standard output, which is reserved for data. Use
// Notef for messages.
func (p *printer) print(text string) error {
	_, err := io.WriteString(p.out, text)
	return err
}

// table prints rows in aligned columns. It prints the heading only if the
// standard output is a terminal, so that scripts do not have to skip it.
func (p *printer) table(heading string, rows func(*tabwriter.Writer)) error {
	buffer := bufio.NewWriter(p.out) // a tabwriter writes each cell and its padding separately
	w := tabwriter.NewWriter(buffer, 0, 0, 2, ' ', 0)
	if isTerminalFile(p.stdout) {
		fmt.Fprintln(w, heading)
	}
	rows(w)
	if err := w.Flush(); err != nil {
		return err
	}
	return buffer.Flush()
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

func isTerminalFile(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}
