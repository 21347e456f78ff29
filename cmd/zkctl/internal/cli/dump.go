// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"
)

// record is a znode in a backup or an export: one JSON object a line.
type record struct {
	Path     string   `json:"path"`
	Data     *string  `json:"data"`               // null is null, not empty
	Encoding string   `json:"encoding,omitempty"` // base64 where the data is not text
	ACL      []string `json:"acl,omitempty"`      // left out where it is not known: it stays as it is then

	// How long it lasts, for a znode that is to be created. Servers do not tell that of theirs.
	Container bool   `json:"container,omitempty"`
	TTL       string `json:"ttl,omitempty"`

	creates int64 // how many children were ever created, as far as that is known
}

// header is the first line of a backup, and footer the last: its sum is of all lines before it.
type header struct {
	Backup int       `json:"backup"` // the version of the format
	Root   string    `json:"root"`
	Zxid   string    `json:"zxid"`
	Time   time.Time `json:"time"`
}

type footer struct {
	Znodes int    `json:"znodes"`
	Sum    string `json:"sha256"`
}

const backupFormat = 1

func (r *record) setData(b []byte) {
	r.Data, r.Encoding = nil, ""
	if b == nil {
		return
	}
	text := string(b)
	if !utf8.Valid(b) {
		text, r.Encoding = base64.StdEncoding.EncodeToString(b), "base64"
	}
	r.Data = &text
}

func (r *record) data() ([]byte, error) {
	switch {
	case r.Data == nil:
		return nil, nil
	case r.Encoding == "":
		return []byte(*r.Data), nil
	case r.Encoding == "base64":
		b, err := base64.StdEncoding.DecodeString(*r.Data)
		if err != nil {
			return nil, usagef("%s: its data is no base64: %w", r.Path, err)
		}
		return b, nil
	}
	return nil, usagef("%s: unknown encoding %q", r.Path, r.Encoding)
}

// op creates the znode.
func (r *record) op(path string) (wire.Op, error) {
	data, err := r.data()
	if err != nil {
		return wire.Op{}, err
	}
	mode := zk.Persistent
	if r.Container {
		mode = zk.Container
	}
	acl, err := r.acl()
	op := wire.OpCreate(path, data, mode).WithACL(acl...)
	if r.TTL != "" && err == nil {
		var ttl time.Duration
		if ttl, err = parseTTL(r.TTL); err != nil || r.Container {
			return op, usagef("%s: ttl is a time such as 90s, and not for a container", r.Path)
		}
		op = op.WithTTL(ttl)
	}
	return op, err
}

func (r *record) acl() ([]zk.ACL, error) {
	if len(r.ACL) == 0 {
		return zk.OpenACL(), nil
	}
	var acl []zk.ACL
	for _, text := range r.ACL {
		e, err := parseACLEntry(text)
		if err != nil {
			return nil, usagef("%s: %w", r.Path, err)
		}
		acl = append(acl, e)
	}
	return acl, nil
}

// dumpBatch is how many znodes one request reads: with 1 MiB each the answer is still one that the client takes.
const dumpBatch = 32

// atOnce is how many such requests are under way: a tree of many znodes does not wait for each answer.
const atOnce = 16

// inParts calls fn for parts of a list, several at the same time, until one fails.
func inParts[T any](list []T, size int, fn func(part []T) error) error {
	parts := make(chan []T)
	var workers sync.WaitGroup
	var errs [atOnce]error
	var failed atomic.Bool
	for i := range errs {
		workers.Go(func() {
			for part := range parts {
				if !failed.Load() {
					errs[i] = fn(part)
					failed.CompareAndSwap(false, errs[i] != nil)
				}
			}
		})
	}
	for part := range slices.Chunk(list, size) {
		parts <- part
	}
	close(parts)
	workers.Wait()
	return cmp.Or(errs[:]...)
}

// picture is a subtree as it is at one moment, got by the means of ZooKeeper's clients: a watch tells what changes while all of it is
// read, and that is read again until one request covers it.
type picture struct {
	a       *app
	c       *wire.Client
	root    string
	mu      sync.Mutex // guards znodes, and what is shown of progress
	znodes  map[string]*record
	settled bool // it is of one moment
	bare    bool // without access control lists
	pace    *pace

	// lists are the access control lists read before, if they are to be remembered: each takes a request of its own.
	lists map[string]listed
}

// listed is the access control list that a znode has as long as neither of the two numbers is another.
type listed struct {
	czxid   zk.Zxid
	version int32
	acl     []string
}

// errHidden is why a list is not copied: put back, it would lock everybody out.
var errHidden = errors.New("its access control list is hidden: --auth must be who may administer it, or leave lists out with --no-acl")

// capture reads a subtree without its ephemerals, and without /zookeeper. Each request may take --timeout.
func (a *app) capture(ctx context.Context, c *wire.Client, root string, bare bool, lists map[string]listed, pace *pace) (*picture, error) {
	p := &picture{a: a, c: c, root: root, bare: bare, lists: lists, pace: pace}
	if a.legacy {
		return p, p.readAll(ctx)
	}
	w, err := c.Watch(ctx, root, zk.WatchSubtree)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	for try := 1; ; try++ {
		lost, err := p.settle(ctx, w.Events())
		if err != nil || lost == nil || try == 3 || zk.CodeOf(lost) != zk.ErrUnavailable {
			return p, cmp.Or(err, lost)
		}
	}
}

// paced is how many changed znodes are read at once without a rest.
const paced = 1000

// settle reads everything, and what has changed meanwhile until all is of one moment. lost says why that cannot be known: then it is to be
// called again.
func (p *picture) settle(ctx context.Context, changes <-chan zk.Event) (lost, err error) {
	defer func(was *pace) { p.pace = was }(p.pace)
	dirty, lost, err := during(changes, func() error { return p.readAll(ctx) })
	for round, before := 0, len(p.znodes); round < 1000 && !p.settled && lost == nil && err == nil; round++ {
		if lost = changed(changes, dirty, nil); lost != nil {
			break
		}
		if len(dirty) <= paced || len(dirty) > before/2 { // else it might never catch up
			p.pace = nil
		}
		before = len(dirty)
		atOnce := len(dirty) <= p.together(maps.Keys(dirty))
		var later map[string]bool
		later, lost, err = during(changes, func() error { return p.read(ctx, slices.Collect(maps.Keys(dirty))) })
		// One request has read all that had changed. If nothing else has changed by then, all is as it was at that moment.
		p.settled = atOnce && lost == nil
		for path := range later {
			p.settled = p.settled && dirty[path]
		}
		if len(dirty)+len(later) > paced {
			clear(dirty)
		}
		maps.Copy(dirty, later) // beside those that keep changing, as long as one request can read them all
	}
	return lost, err
}

// during calls fn, and returns the paths of the events that come meanwhile, which may be more than the watch has room for. lost says
// why these are not all.
func during(events <-chan zk.Event, fn func() error) (paths map[string]bool, lost, err error) {
	paths = map[string]bool{}
	until, heard := make(chan struct{}), make(chan error)
	go func() { heard <- changed(events, paths, until) }()
	err = fn()
	close(until)
	return paths, <-heard, err
}

// changed collects the paths of the events that have come, and of those that come until then, if that is not nil. They come before the
// answers to what is asked later.
func changed(events <-chan zk.Event, paths map[string]bool, until <-chan struct{}) (lost error) {
	for {
		var ev zk.Event
		var ok bool
		select {
		case ev, ok = <-events:
		default:
			if until == nil {
				return lost
			}
			select {
			case ev, ok = <-events:
			case <-until:
				until = nil
				continue
			}
		}
		switch {
		case !ok || ev.Type == zk.EventSession:
			return zk.ErrSessionExpired
		case ev.Type == zk.EventOverflow:
			lost = codedError{errors.New("the connection was lost, or too much changed, while the znodes were read: try again"), zk.ErrUnavailable}
		default:
			paths[ev.Path] = true
		}
	}
}

// readAll reads everything at root and below, each znode as it is when its turn comes.
func (p *picture) readAll(ctx context.Context) error {
	p.znodes = map[string]*record{}
	paths, err := p.a.subtreeAt(ctx, p.c, p.root, p.pace)
	if err != nil {
		return err
	}
	return p.read(ctx, paths)
}

// read brings the records of paths up to date.
func (p *picture) read(ctx context.Context, paths []string) error {
	paths = slices.DeleteFunc(paths, func(path string) bool { return path == "/zookeeper" || strings.HasPrefix(path, "/zookeeper/") })
	slices.Sort(paths)
	defer p.a.progress("")
	done := 0
	return inParts(paths, p.together(slices.Values(paths)), func(batch []string) error {
		if err := p.pace.wait(ctx, len(batch)); err != nil {
			return err
		}
		err := p.readBatch(ctx, batch)
		p.mu.Lock()
		defer p.mu.Unlock()
		done += len(batch)
		p.a.progress(fmt.Sprintf("%d of %d znodes read", done, len(paths)))
		return err
	})
}

// together is how many of the znodes one request reads: all, where they were few and small before.
func (p *picture) together(paths iter.Seq[string]) int {
	n, size := 0, 0
	for path := range paths {
		z := p.znodes[path]
		if z == nil || z.Data != nil && len(*z.Data) > 1024 {
			size++
		}
		if n++; n > paced || size > dumpBatch {
			return dumpBatch
		}
	}
	return max(n, dumpBatch)
}

func (p *picture) readBatch(ctx context.Context, batch []string) error {
	ctx, cancel := context.WithTimeout(ctx, p.a.timeout)
	defer cancel()
	var all sync.WaitGroup
	lists := make([]listed, len(batch))
	asked := make([]bool, len(batch)) // or known from before
	errs := make([]error, len(batch))
	list := func(i int) {
		all.Go(func() {
			acl, st, err := p.c.GetACL(ctx, batch[i])
			if slices.ContainsFunc(acl, func(e zk.ACL) bool { return e.Scheme == "digest" && strings.HasSuffix(e.ID, ":x") }) {
				err = &zk.Error{Op: "read", Path: batch[i], Code: zk.ErrNoAuth, Err: errHidden}
			}
			lists[i], errs[i] = listed{st.Czxid, st.Aversion, aclText(acl)}, err
		})
	}
	if p.lists != nil { // these are znodes that are there: the list need not wait for the data
		p.mu.Lock()
		for i, path := range batch {
			if lists[i], asked[i] = p.lists[path]; !asked[i] {
				asked[i] = true
				list(i)
			}
		}
		p.mu.Unlock()
	}
	results, err := p.a.datas(ctx, p.c, batch)
	if err != nil {
		cancel()
	}
	all.Wait()
	if err != nil {
		return err
	}
	for i, r := range results {
		if r.Code == 0 && errs[i] == nil && !p.bare && (!asked[i] || r.Stat.Czxid != lists[i].czxid || r.Stat.Aversion != lists[i].version) {
			list(i)
		}
	}
	all.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	size := 0
	defer func() { p.pace.take(size / bytesPerZnode) }()
	for i, r := range results {
		path := batch[i]
		size += len(r.Data)
		switch {
		case r.Code == zk.ErrNoNode || r.Stat.EphemeralOwner != 0 || errors.Is(errs[i], zk.ErrNoNode):
			delete(p.znodes, path)
			delete(p.lists, path)
			continue
		case r.Code != 0:
			return &zk.Error{Op: "read", Path: path, Code: r.Code}
		case errs[i] != nil:
			return errs[i]
		}
		z := &record{Path: path, ACL: lists[i].acl, creates: (int64(r.Stat.Cversion) + int64(r.Stat.NumChildren)) / 2}
		z.setData(r.Data)
		if p.lists != nil {
			p.lists[path] = lists[i]
		}
		p.znodes[path] = z
	}
	return nil
}

// datas reads znodes: in one request, where the server can.
func (a *app) datas(ctx context.Context, c *wire.Client, paths []string) ([]zk.ReadResult, error) {
	if len(paths) == 0 {
		return nil, nil
	}
	if !a.legacy {
		reads := make([]zk.ReadRequest, len(paths))
		for i, p := range paths {
			reads[i] = zk.ReadRequest{Path: p}
		}
		return c.MultiRead(ctx, reads...)
	}
	results := make([]zk.ReadResult, len(paths))
	for i, p := range paths {
		data, st, err := c.Get(ctx, p)
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return nil, err
		}
		results[i] = zk.ReadResult{Data: data, Stat: st, Code: zk.CodeOf(err)}
	}
	return results, nil
}

// sorted lists the records, parents before their children.
func (p *picture) sorted() []*record {
	list := slices.Collect(maps.Values(p.znodes))
	slices.SortFunc(list, func(a, b *record) int { return comparePaths(a.Path, b.Path) })
	return list
}

// comparePaths orders by segments: the separator comes before everything a name may have in it.
func comparePaths(a, b string) int {
	for i := range min(len(a), len(b)) {
		switch {
		case a[i] == b[i]:
		case a[i] == '/':
			return -1
		case b[i] == '/':
			return 1
		default:
			return cmp.Compare(a[i], b[i])
		}
	}
	return cmp.Compare(len(a), len(b))
}

// write writes the records, and around them what makes them a backup.
func (p *picture) write(w io.Writer, backup bool) error {
	sum := sha256.New()
	out := bufio.NewWriter(io.MultiWriter(w, sum))
	e := json.NewEncoder(out)
	e.SetEscapeHTML(false)
	list := p.sorted()
	if backup {
		if err := e.Encode(header{backupFormat, p.root, p.c.LastZxid().String(), time.Now().UTC().Truncate(time.Second)}); err != nil {
			return err
		}
	}
	for _, r := range list {
		if err := e.Encode(r); err != nil {
			return err
		}
	}
	if err := out.Flush(); err != nil || !backup {
		return err
	}
	e = json.NewEncoder(w)
	return e.Encode(footer{len(list), hex.EncodeToString(sum.Sum(nil))})
}

// readBackup reads a whole backup, and checks that it is one.
func readBackup(b []byte) (h header, list []*record, err error) {
	damaged := func(format string, args ...any) error {
		return usagef("this is no whole backup of zkctl: "+format, args...)
	}
	b = bytes.TrimRight(b, "\n")
	i := bytes.LastIndexByte(b, '\n') + 1
	var f footer
	if i == 0 || json.Unmarshal(b[i:], &f) != nil || f.Sum == "" {
		return h, nil, damaged("its last line is missing")
	}
	sum := sha256.Sum256(b[:i])
	if f.Sum != hex.EncodeToString(sum[:]) {
		return h, nil, damaged("its checksum is another; zkctl import takes files that were changed")
	}
	first, rest, _ := bytes.Cut(b[:i], []byte("\n"))
	if json.Unmarshal(first, &h) != nil || h.Backup == 0 {
		return h, nil, damaged("its first line is missing")
	}
	if h.Backup > backupFormat {
		return h, nil, usagef("a newer zkctl has written this backup: its format is %d", h.Backup)
	}
	if list, err = readRecords(rest); err == nil && len(list) != f.Znodes {
		err = damaged("%d znodes instead of %d", len(list), f.Znodes)
	}
	return h, list, err
}

// readRecords reads JSON objects, one after the other or in an array, as people write them. The first and last line of a backup are
// passed over.
func readRecords(b []byte) (list []*record, err error) {
	d := json.NewDecoder(bytes.NewReader(b))
	at := func() int { // the line in which the next one begins
		rest := bytes.TrimLeft(b[d.InputOffset():], " \t\r\n,")
		return 1 + bytes.Count(b[:len(b)-len(rest)], []byte("\n"))
	}
	array := bytes.HasPrefix(bytes.TrimSpace(b), []byte("["))
	if array {
		d.Token()
	}
	seen := map[string]bool{}
	for d.More() {
		var r struct {
			record
			Backup, Znodes *int
		}
		if err := d.Decode(&r); err != nil {
			return nil, usagef("line %d: %w", at(), err)
		}
		if r.Backup != nil || r.Znodes != nil {
			continue
		}
		if err := zk.ValidPath(r.Path); err != nil {
			return nil, usagef("line %d: path %q: %w", at(), r.Path, err)
		}
		if seen[r.Path] {
			return nil, usagef("line %d: %s is there twice", at(), r.Path)
		}
		if _, err := r.op(r.Path); err != nil {
			return nil, fmt.Errorf("line %d: %w", at(), err)
		}
		seen[r.Path] = true
		list = append(list, &r.record)
	}
	if array {
		if _, err := d.Token(); err != nil {
			return nil, usagef("line %d: the array has no end", at())
		}
	}
	if _, err := d.Token(); err != io.EOF {
		return nil, usagef("line %d: something follows that is no znode", at())
	}
	slices.SortFunc(list, func(a, b *record) int { return comparePaths(a.Path, b.Path) })
	return list, nil
}
