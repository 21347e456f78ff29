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
	"github.com/zk/zk/internal/util/zkpath"
)

// statJSON is the JSON form of a zk.Stat. Zxids and session IDs may be too
// large for a JavaScript number, so they are sent as hexadecimal strings, as
// ZooKeeper prints them.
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
	return &statJSON{
		st.Czxid.String(), st.Mzxid.String(), st.Pzxid.String(), st.Ctime.UTC(), st.Mtime.UTC(), st.Version,
		st.Cversion, st.Aversion, owner, st.DataLength, st.NumChildren,
	}
}

// znodeJSON is the JSON form of a znode. By default, Data is plain text if the
// znode's data is valid UTF-8, and base64 otherwise. Encoding says which of the
// two is used.
type znodeJSON struct {
	Path     string    `json:"path"`
	Data     *string   `json:"data,omitempty"`
	Encoding string    `json:"encoding,omitempty"`
	Stat     *statJSON `json:"stat,omitempty"`

	ACLInherited bool `json:"aclInherited,omitempty"` // the new znode is protected by its parent's ACL

	Container bool  `json:"container,omitempty"`
	TTLMillis int64 `json:"ttlMs,omitempty"`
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

// errNotText is the error for a read with ?encoding=utf8 of data that is not
// valid UTF-8.
var errNotText = reject(http.StatusNotAcceptable, "NotText",
	"the data is not valid text in this encoding: request base64")

func getZnode(c *call) error {
	view, err := c.choice("view", "data", "children", "tree", "acl", "count")
	if err != nil {
		return err
	}
	encoding := ""
	if c.query.Has("encoding") {
		if encoding, err = c.choice("encoding", "utf8", "base64"); err != nil {
			return err
		}
	}
	path, s, err := c.pathAndSession()
	if err != nil {
		return err
	}
	c.w.Header().Set("Vary", "Accept, Authorization, Cookie")
	switch view {
	case "data":
		return getData(c, s, path, encoding)
	case "acl":
		return getACL(c, s, path)
	}
	if err := c.checkWithoutETag(); err != nil {
		return err
	}
	switch view {
	case "children":
		return listChildren(c, s, path)
	case "tree":
		return walkTree(c, s, path, encoding)
	}
	n, _, err := s.Listener().Descendants(c.r.Context(), path)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, map[string]any{"path": path, "descendants": n})
}

func getACL(c *call, s *zk.Session, path string) error {
	acl, st, err := s.GetACL(c.r.Context(), path)
	if err != nil {
		return err
	}
	state := aclValidator(st, acl)
	if done, err := c.checkRead(state.etag(), state); done {
		return err
	}
	return c.writeJSON(http.StatusOK, aclJSON{path, showACL(acl), st.Aversion})
}

func getData(c *call, s *zk.Session, path, encoding string) error {
	data, st, err := s.GetString(c.r.Context(), path)
	if err != nil {
		return err
	}
	raw := c.negotiate(mediaJSON, mediaBytes) == mediaBytes || c.has("raw")
	if !raw && encoding == "utf8" && !utf8.ValidString(data) {
		return errNotText
	}
	state := dataValidator(st, data)
	etag := state.etag()
	if !raw {
		etag = state.jsonETag(st)
	}
	if done, err := c.checkRead(etag, state); done {
		return err
	}
	if !raw {
		z := znodeJSON{Path: path, Stat: showStat(st)}
		z.Data, z.Encoding = showData(data, encoding)
		r, _, err := s.Listener().MultiRead(c.r.Context(), zk.ReadRequest{Path: path}) // a Stat lacks these fields
		if err == nil && r[0].Stat.Czxid == st.Czxid {
			z.Container, z.TTLMillis = r[0].Container, r[0].TTL.Milliseconds()
		}
		return c.writeJSON(http.StatusOK, z)
	}
	head := c.w.Header()
	head.Set("Content-Type", "application/octet-stream")
	head.Set("Content-Length", strconv.Itoa(len(data)))
	head.Set("Content-Disposition", "attachment; filename*=UTF-8''"+url.PathEscape(zkpath.Base(path)))
	head.Set("Zk-Version", strconv.Itoa(int(st.Version)))
	head.Set("Zk-Czxid", st.Czxid.String())
	head.Set("Zk-Mzxid", st.Mzxid.String())
	head.Set("Zk-Children", strconv.Itoa(st.NumChildren))
	fmt.Fprint(c.w, data)
	return nil
}

// maxPage is the maximum number of children in one response.
const maxPage = 10_000

// pageJSON is one page of the names of a znode's children.
type pageJSON struct {
	Path     string      `json:"path"`
	Children []string    `json:"children"`
	Stats    []*statJSON `json:"stats,omitempty"` // one for each child; null if the caller may not read it
	Offset   int         `json:"offset"`          // how many children precede this page
	Total    int         `json:"total"`           // the number of all children, or of those that match ?match=
	Next     string      `json:"next,omitempty"`  // the value of ?after= for the next page
	Stat     *statJSON   `json:"stat"`
}

// listChildren responds with one page of the names of a znode's children,
// sorted bytewise. The page starts after the name in ?after=, at the name in
// ?from=, or at the position in ?offset=.
func listChildren(c *call, s *zk.Session, path string) error {
	limit, err := c.number("limit", 500, maxPage)
	if err != nil {
		return err
	}
	skip, err := c.number("offset", 0, 1<<30)
	if err != nil {
		return err
	}
	st, ok, err := s.Exists(c.r.Context(), path)
	if err != nil {
		return err
	}
	if !ok {
		return &zk.Error{Op: "children", Path: path, Code: zk.ErrNoNode}
	}
	q := c.query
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
		if answer.Next != "" && match == "" { // with ?match=, keep going to count all matches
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
				if z, err := v.Get(zkpath.Join(path, name)); err == nil {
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
	return c.writeJSON(http.StatusOK, answer)
}

// walkTree responds with a consistent snapshot of the subtree at path, as
// newline-delimited JSON with one znode on each line.
func walkTree(c *call, s *zk.Session, path, encoding string) error {
	c.clearWriteDeadline()
	if encoding == "utf8" { // choose the encoding per znode, so that binary data is not corrupted
		encoding = ""
	}
	began := false
	return s.View(c.r.Context(), func(v *zk.View) error {
		e := json.NewEncoder(c.w)
		for z, err := range v.Walk(path) {
			if err != nil && began {
				c.abortResponse() // the caller must see that the tree is incomplete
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
				line.Data, line.Encoding = showData(z.Data, encoding)
			}
			if e.Encode(line) != nil {
				return nil
			}
		}
		return nil
	})
}

// abortResponse breaks off a response that has already begun, so that the
// caller gets an error instead of a truncated body that looks complete.
func (c *call) abortResponse() {
	http.NewResponseController(c.w).SetWriteDeadline(time.Unix(1, 0))
}

func putZnode(c *call) error {
	view, err := c.choice("view", "data", "acl")
	if err != nil {
		return err
	}
	path, s, err := c.pathAndSession()
	if err != nil {
		return err
	}
	if view == "acl" {
		return putACL(c, s, path)
	}
	data, err := c.readBody(maxData)
	if err != nil {
		return err
	}
	var done zk.Result
	status, ctx := http.StatusOK, c.r.Context()
	err = c.conditions.writeIf(c.r.Context(), s, path, subjectData, func(s *zk.Session, version int32) (err error) {
		for {
			status = http.StatusOK
			done, err = s.Do(ctx, zk.OpSet(path, data, version))
			if !c.has("create") || !errors.Is(err, zk.ErrNoNode) {
				return err
			}
			if err := c.conditions.checkWrite(path); err != nil {
				return err
			}
			status = http.StatusCreated
			creator, err := inheriting(ctx, s)
			if err != nil {
				return err
			}
			if done, err = creator.Do(ctx, zk.OpCreate(path, data, parentsMode(c))); !errors.Is(err, zk.ErrNodeExists) {
				return err // on ErrNodeExists another writer was faster, so the loop tries again
			}
		}
	})
	if err != nil {
		return err
	}
	c.w.Header().Set("ETag", dataValidator(done.Stat, string(data)).jsonETag(done.Stat))
	inherited := status == http.StatusCreated && hasInherited(ctx, s, path)
	return c.writeJSON(status, znodeJSON{Path: path, Stat: showStat(done.Stat), ACLInherited: inherited})
}

func putACL(c *call, s *zk.Session, path string) error {
	if c.has("create") {
		return badRequest("create cannot be used with view=acl")
	}
	var body struct {
		Path    string    `json:"path"`
		ACL     []aclItem `json:"acl"`
		Version int32     `json:"version"`
	}
	if err := c.decodeBody(&body); err != nil {
		return err
	}
	if body.ACL == nil {
		return missingField("acl")
	}
	// A caller may GET the ACL of any znode, and send that response back
	// unchanged to set an ACL. Such a body has the fields path and version,
	// which are ignored. A body that has a version but no path is not such a
	// response. Its sender seems to intend the version as a precondition, which
	// would not be checked, so reject the request.
	if namesVersion(body.Version) && body.Path == "" {
		return badRequest(`the field "version" is not a precondition: use ?version= or If-Match`)
	}
	acl, err := readACL(body.ACL)
	if err != nil {
		return err
	}
	set := func(version int32) zk.Op { return zk.OpSetACL(path, acl, version) }
	done, err := c.conditions.applyIf(c.r.Context(), s, path, subjectACL, set)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, znodeJSON{Path: path, Stat: showStat(done.Stat)})
}

func parentsMode(c *call) zk.CreateMode {
	if c.has("parents") {
		return zk.Parents
	}
	return zk.Persistent
}

var errNoOwner = badRequest("an ephemeral znode belongs to a session: POST to sessions, and send what you get as " +
	"session in the header Zk-Session")

func postZnode(c *call) error {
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
		return badRequest("mode=ttl and ttl=, a duration such as 30s, must be used together")
	}
	if mode == "ephemeral" && c.r.Header.Get("Zk-Session") == "" {
		return errNoOwner
	}
	data, err := c.readBody(maxData)
	if err != nil {
		return err
	}
	flags := parentsMode(c) | map[string]zk.CreateMode{"ephemeral": zk.Ephemeral, "container": zk.Container}[mode]
	if c.has("sequential") {
		flags |= zk.Sequential
	}
	op := zk.OpCreate(path, data, flags)
	if mode == "ttl" {
		op = op.WithTTL(ttl)
	}
	s, err := c.session()
	if err == nil {
		s, err = inheriting(c.r.Context(), s)
	}
	if err != nil {
		return err
	}
	done, err := c.conditions.applyIf(c.r.Context(), s, path, subjectOther, func(int32) zk.Op { return op })
	if err != nil {
		return err
	}
	c.w.Header().Set("ETag", dataValidator(done.Stat, string(data)).jsonETag(done.Stat))
	c.w.Header().Set("Location", "./"+url.PathEscape(zkpath.Base(done.Path)))
	return c.writeJSON(http.StatusCreated, znodeJSON{
		Path: done.Path, Stat: showStat(done.Stat), ACLInherited: hasInherited(c.r.Context(), s, done.Path),
	})
}

func deleteZnode(c *call) error {
	if err := c.rejectBody(); err != nil {
		return err
	}
	path, s, err := c.pathAndSession()
	if err != nil {
		return err
	}
	if c.has("recursive") && c.conditions.hasVersion() {
		return badRequest("a subtree has no version: with recursive, If-Match is * or *-CZXID")
	}
	err = c.conditions.writeIf(c.r.Context(), s, path, subjectData, func(s *zk.Session, version int32) error {
		if c.has("recursive") {
			return s.DeleteTree(c.r.Context(), path)
		}
		return s.Delete(c.r.Context(), path, version)
	})
	return c.writeNoContent(err)
}

// aclJSON is the JSON form of an access control list. Permissions are written
// with ZooKeeper's letters, cdrwa.
type aclJSON struct {
	Path    string    `json:"path,omitempty"`
	ACL     []aclItem `json:"acl"`
	Version int32     `json:"version,omitempty"`
}

type aclItem struct {
	Scheme string  `json:"scheme"`
	ID     string  `json:"id"`
	Perms  *string `json:"perms"`
}

func showACL(list []zk.ACL) []aclItem {
	shown := []aclItem{}
	for _, a := range list {
		shown = append(shown, aclItem{a.Scheme, a.ID, new(a.Perm.String())})
	}
	return shown
}

func readACL(list []aclItem) (acl []zk.ACL, err error) {
	for _, a := range list {
		if a.Scheme == "" {
			return nil, missingField("scheme")
		}
		if a.Perms == nil {
			return nil, missingField("perms")
		}
		perm := zk.Perm(0)
		for _, letter := range *a.Perms {
			bit, ok := map[rune]zk.Perm{
				'c': zk.PermCreate, 'd': zk.PermDelete, 'r': zk.PermRead, 'w': zk.PermWrite, 'a': zk.PermAdmin,
			}[letter]
			if !ok {
				return nil, badRequest("perms are letters of cdrwa")
			}
			perm |= bit
		}
		acl = append(acl, zk.ACL{Perm: perm, Scheme: a.Scheme, ID: a.ID})
	}
	return acl, nil
}
