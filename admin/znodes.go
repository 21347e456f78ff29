// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/zk/zk"
)

// statJSON is a Stat. Numbers that may have more digits than JavaScript's are hexadecimal text, as ZooKeeper prints them.
type statJSON struct {
	Czxid          string    `json:"czxid"`
	Mzxid          string    `json:"mzxid"`
	Pzxid          string    `json:"pzxid"`
	Ctime          time.Time `json:"ctime"`
	Mtime          time.Time `json:"mtime"`
	Version        int32     `json:"version"`
	Cversion       int32     `json:"cversion"`
	Aversion       int32     `json:"aversion"`
	EphemeralOwner string    `json:"ephemeralOwner,omitempty"`
	DataLength     int       `json:"dataLength"`
	NumChildren    int       `json:"numChildren"`
}

func showStat(st zk.Stat) *statJSON {
	owner := ""
	if st.EphemeralOwner != 0 {
		owner = st.EphemeralOwner.String()
	}
	return &statJSON{st.Czxid.String(), st.Mzxid.String(), st.Pzxid.String(), st.Ctime.UTC(), st.Mtime.UTC(), st.Version, st.Cversion, st.Aversion, owner, st.DataLength, st.NumChildren}
}

// znodeJSON is a znode. Data is text where it is UTF-8, and base64 otherwise.
type znodeJSON struct {
	Path     string    `json:"path"`
	Data     *string   `json:"data,omitempty"`
	Encoding string    `json:"encoding,omitempty"`
	Stat     *statJSON `json:"stat,omitempty"`
}

func showData(data, encoding string) (*string, string) {
	if encoding == "" {
		encoding = "utf8"
		if !utf8.ValidString(data) {
			encoding = "base64"
		}
	}
	if encoding == "base64" {
		data = base64.StdEncoding.EncodeToString([]byte(data))
	}
	return &data, encoding
}

// etag names one state of one incarnation of a znode's data.
func etag(st zk.Stat) string { return fmt.Sprintf(`"%d-%x"`, st.Version, int64(st.Czxid)) }

// target is the znode that a change is about, and what If-Match, or ?version=, asks of the one that is there: a version, and the zxid that
// created it, 0 for any.
func (c *call) target() (path string, version int32, created zk.Token, err error) {
	if path, err = c.path(); err == nil {
		version, created, err = c.condition()
	}
	return path, version, created, err
}

func (c *call) condition() (version int32, created zk.Token, err error) {
	text := strings.TrimPrefix(c.r.Header.Get("If-Match"), "W/")
	if text == "" {
		text = c.r.URL.Query().Get("version")
	}
	text = strings.Trim(text, `"`)
	if text == "" || text == "*" {
		return zk.AnyVersion, 0, nil
	}
	v, of, marked := strings.Cut(text, "-")
	switch v {
	case "": // -1
		v, marked = text, false
	case "*": // this incarnation in any version
		v = "-1"
	}
	n, err := strconv.ParseInt(v, 10, 32)
	z := uint64(0)
	if err == nil && marked {
		z, err = strconv.ParseUint(of, 16, 63)
	}
	if err != nil || n < -1 {
		return 0, 0, badRequest("If-Match is an ETag of this znode, or a version")
	}
	return int32(n), zk.Token(z), nil
}

// apply makes a change of the znode at path, if that is still the one of the condition.
func (c *call) apply(path string, created zk.Token, op zk.Op) (zk.Result, error) {
	s, err := c.session()
	if err != nil {
		return zk.Result{}, err
	}
	if created == 0 {
		return s.Do(c.r.Context(), op)
	}
	results, err := s.Txn(c.r.Context(), zk.OpCheckCreated(path, created), op)
	if err != nil {
		if t, ok := errors.AsType[*zk.TxnError](err); ok {
			err = t.Steps[t.Index]
		}
		return zk.Result{}, err
	}
	return results[1], nil
}

func (c *call) getZnode() error {
	view, err := c.choice("view", "data", "children", "tree", "acl", "count")
	if err != nil {
		return err
	}
	encoding := ""
	if c.r.URL.Query().Has("encoding") {
		if encoding, err = c.choice("encoding", "utf8", "base64"); err != nil {
			return err
		}
	}
	path, s, err := c.about()
	if err != nil {
		return err
	}
	opt, err := c.fresh()
	if err != nil {
		return err
	}
	switch view {
	case "children":
		return c.children(s, path, opt)
	case "tree":
		return c.tree(s, path, opt)
	case "acl":
		acl, st, err := s.GetACL(c.r.Context(), path, opt...)
		if err != nil {
			return err
		}
		return c.answer(http.StatusOK, aclJSON{path, showACL(acl), st.Aversion})
	case "count":
		if len(opt) > 0 { // Descendants takes no read options
			if err := s.Sync(c.r.Context()); err != nil {
				return err
			}
		}
		n, _, err := s.Listener().Descendants(c.r.Context(), path)
		if err != nil {
			return err
		}
		return c.answer(http.StatusOK, map[string]any{"path": path, "descendants": n})
	}
	data, st, err := s.GetString(c.r.Context(), path, opt...)
	if err != nil {
		return err
	}
	head := c.w.Header()
	head.Set("ETag", etag(st))
	head.Set("Cache-Control", "no-cache") // to be asked about each time
	head.Set("Vary", "Accept, Authorization, Cookie")
	if match := c.r.Header.Get("If-None-Match"); match != "" && strings.Contains(match, etag(st)) {
		c.w.WriteHeader(http.StatusNotModified)
		return nil
	}
	if c.accepts("application/octet-stream") || c.has("raw") {
		head.Set("Content-Type", "application/octet-stream")
		head.Set("Content-Length", strconv.Itoa(len(data)))
		head.Set("Content-Disposition", "attachment; filename*=UTF-8''"+url.PathEscape(nameOf(path)))
		for _, h := range [...][2]string{
			{"Zk-Version", strconv.Itoa(int(st.Version))}, {"Zk-Czxid", st.Czxid.String()}, {"Zk-Mzxid", st.Mzxid.String()}, {"Zk-Children", strconv.Itoa(st.NumChildren)},
		} {
			head.Set(h[0], h[1])
		}
		fmt.Fprint(c.w, data)
		return nil
	}
	text, encoding := showData(data, encoding)
	return c.answer(http.StatusOK, znodeJSON{path, text, encoding, showStat(st)})
}

// nameOf is the last name of a path.
func nameOf(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }

// join returns the path of a child.
func join(dir, name string) string { return strings.TrimSuffix(dir, "/") + "/" + name }

// maxPage bounds how many children one answer has.
const maxPage = 10_000

// pageJSON is a page of children.
type pageJSON struct {
	Path     string      `json:"path"`
	Children []string    `json:"children"`
	Stats    []*statJSON `json:"stats,omitempty"` // of the children, null where the caller may not read one
	Offset   int         `json:"offset"`          // how many come before the first of them
	Total    int         `json:"total"`           // how many there are, or match
	Next     string      `json:"next,omitempty"`  // what ?after= has to be for the next page
	Stat     *statJSON   `json:"stat"`
}

// children answers with a page of names in byte order: those after a name, those from a name on, or those past so many.
func (c *call) children(s *zk.Session, path string, opt []zk.ReadOption) error {
	limit, err := c.number("limit", 500, maxPage)
	if err != nil {
		return err
	}
	skip, err := c.number("offset", 0, 1<<30)
	if err != nil {
		return err
	}
	st, ok, err := s.Exists(c.r.Context(), path, opt...)
	if err != nil {
		return err
	}
	if !ok {
		return &zk.Error{Op: "children", Path: path, Code: zk.ErrNoNode}
	}
	q := c.r.URL.Query()
	match, from := strings.ToLower(q.Get("match")), q.Get("from")
	answer := pageJSON{Path: path, Children: []string{}, Stat: showStat(st), Total: st.NumChildren}
	passed := 0
	for name, err := range s.ChildrenSeq(c.r.Context(), path, q.Get("after")) {
		if err != nil {
			return err
		}
		if match != "" && !strings.Contains(strings.ToLower(name), match) {
			continue
		}
		passed++
		switch n := len(answer.Children); {
		case passed <= skip || n == 0 && name < from:
			answer.Offset = passed
		case n < limit:
			answer.Children = append(answer.Children, name)
		default:
			answer.Next = answer.Children[n-1]
		}
		if answer.Next != "" && match == "" { // who searches is told how many there are
			break
		}
	}
	if match != "" {
		answer.Total = passed
	}
	if c.has("stat") {
		err = s.View(c.r.Context(), func(v *zk.View) error {
			for _, name := range answer.Children {
				var stat *statJSON
				if z, err := v.Get(join(path, name)); err == nil {
					stat = showStat(z.Stat)
				}
				answer.Stats = append(answer.Stats, stat)
			}
			return nil
		})
	}
	if err != nil {
		return err
	}
	return c.answer(http.StatusOK, answer)
}

// tree answers with everything below a path, as of one zxid, one znode a line.
func (c *call) tree(s *zk.Session, path string, opt []zk.ReadOption) error {
	c.patient()
	began := false
	return s.View(c.r.Context(), func(v *zk.View) error {
		e := json.NewEncoder(c.w)
		for z, err := range v.Walk(path) {
			if err != nil && began {
				c.cut() // whoever reads must not take a part for the whole
				return nil
			}
			if err != nil {
				return err
			}
			if !began {
				c.w.Header().Set("Content-Type", "application/x-ndjson")
				c.w.Header().Set("Zk-Zxid", v.Zxid().String())
				began = true
			}
			line := znodeJSON{Path: z.Path, Stat: showStat(z.Stat)}
			if c.has("data") {
				line.Data, line.Encoding = showData(z.Data, "")
			}
			if e.Encode(line) != nil {
				return nil
			}
		}
		return nil
	}, opt...)
}

// cut ends an answer that cannot be completed, so that its reader sees that.
func (c *call) cut() {
	http.NewResponseController(c.w).SetWriteDeadline(time.Unix(1, 0))
}

func (c *call) putZnode() error {
	view, err := c.choice("view", "data", "acl")
	if err != nil {
		return err
	}
	path, version, created, err := c.target()
	if err != nil {
		return err
	}
	if view == "acl" {
		var asked aclJSON
		if err := c.decode(&asked); err != nil {
			return err
		}
		acl, err := readACL(asked.ACL)
		if err != nil {
			return err
		}
		done, err := c.apply(path, created, zk.OpSetACL(path, acl, version))
		if err != nil {
			return err
		}
		return c.answer(http.StatusOK, znodeJSON{Path: path, Stat: showStat(done.Stat)})
	}
	data, err := c.body(maxData)
	if err != nil {
		return err
	}
	for status := http.StatusOK; ; {
		done, err := c.apply(path, created, zk.OpSet(path, data, version))
		if c.has("create") && errors.Is(err, zk.ErrNoNode) && version == zk.AnyVersion {
			status = http.StatusCreated
			done, err = c.apply(path, 0, zk.OpCreate(path, data, c.parents()))
			if errors.Is(err, zk.ErrNodeExists) { // somebody was quicker
				status = http.StatusOK
				continue
			}
		}
		if err != nil {
			return err
		}
		c.w.Header().Set("ETag", etag(done.Stat))
		return c.answer(status, znodeJSON{Path: path, Stat: showStat(done.Stat)})
	}
}

func (c *call) parents() zk.CreateMode {
	if c.has("parents") {
		return zk.Parents
	}
	return zk.Persistent
}

var errNoOwner = badRequest("an ephemeral znode belongs to a session: POST to sessions, and send what you get as session in the header Zk-Session")

func (c *call) postZnode() error {
	path, err := c.path()
	if err != nil {
		return err
	}
	mode, err := c.choice("mode", "persistent", "ephemeral", "container", "ttl")
	if err != nil {
		return err
	}
	ttl, err := c.duration("ttl", 0)
	if err != nil {
		return err
	}
	if (ttl > 0) != (mode == "ttl") {
		return badRequest("mode=ttl and ttl=, a time such as 30s, go together")
	}
	if mode == "ephemeral" && c.r.Header.Get("Zk-Session") == "" {
		return errNoOwner
	}
	data, err := c.body(maxData)
	if err != nil {
		return err
	}
	flags := c.parents() | map[string]zk.CreateMode{"ephemeral": zk.Ephemeral, "container": zk.Container}[mode]
	if c.has("sequential") {
		flags |= zk.Sequential
	}
	op := zk.OpCreate(path, data, flags)
	if mode == "ttl" {
		op = op.WithTTL(ttl)
	}
	done, err := c.apply(path, 0, op)
	if err != nil {
		return err
	}
	c.w.Header().Set("ETag", etag(done.Stat))
	c.w.Header().Set("Location", "./"+url.PathEscape(nameOf(done.Path)))
	return c.answer(http.StatusCreated, znodeJSON{Path: done.Path, Stat: showStat(done.Stat)})
}

func (c *call) deleteZnode() error {
	path, version, created, err := c.target()
	if err != nil {
		return err
	}
	if c.has("recursive") {
		if version != zk.AnyVersion {
			return badRequest("a subtree has no version: recursive goes without If-Match")
		}
		s, err := c.session()
		if err == nil {
			err = s.DeleteTree(c.r.Context(), path)
		}
		return c.done(err)
	}
	_, err = c.apply(path, created, zk.OpDelete(path, version))
	return c.done(err)
}

// aclJSON is an access control list, with the letters of ZooKeeper for permissions.
type aclJSON struct {
	Path    string    `json:"path,omitempty"`
	ACL     []aclItem `json:"acl"`
	Version int32     `json:"version,omitempty"`
}

type aclItem struct {
	Scheme string `json:"scheme"`
	ID     string `json:"id"`
	Perms  string `json:"perms"`
}

func showACL(list []zk.ACL) []aclItem {
	shown := []aclItem{}
	for _, a := range list {
		shown = append(shown, aclItem{a.Scheme, a.ID, a.Perm.String()})
	}
	return shown
}

func readACL(list []aclItem) (acl []zk.ACL, err error) {
	for _, a := range list {
		perm := zk.Perm(0)
		for _, letter := range a.Perms {
			bit, ok := map[rune]zk.Perm{'c': zk.PermCreate, 'd': zk.PermDelete, 'r': zk.PermRead, 'w': zk.PermWrite, 'a': zk.PermAdmin}[letter]
			if !ok {
				return nil, badRequest("perms are letters of cdrwa")
			}
			perm |= bit
		}
		acl = append(acl, zk.ACL{Perm: perm, Scheme: a.Scheme, ID: a.ID})
	}
	return acl, nil
}
