// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
)

// This file implements conditional requests (If-Match and If-None-Match), as in
// section 13 of RFC 9110.
//
// The ETag of a znode's data is "VERSION-CZXID-DIGEST". The digest is needed
// because the same version and czxid can occur again with different data after
// a restore.
//
// A JSON response also shows the znode's Stat, which can change while the data
// stays the same, for example when a child is added. The ETag of a JSON
// response therefore has a fourth part after VERSION-CZXID-DIGEST, which covers
// the rest of the Stat. A conditional write ignores that part, so that it does
// not fail just because a child was added.

// digest returns a short hash of the texts.
func digest(texts ...string) string {
	sum := sha256.New()
	for _, text := range texts {
		fmt.Fprintf(sum, "%d:", len(text))
		io.WriteString(sum, text)
	}
	return fmt.Sprintf("%.12x", sum.Sum(nil))
}

// validator is a parsed ETag or version, which identifies one or more states of
// a znode. Each field has a wildcard value that matches any state:
// zk.AnyVersion for version, zero for czxid, and "" for digest.
type validator struct {
	version int32
	czxid   zk.Zxid
	digest  string
}

// anyState matches every state of a znode. It is the parsed form of "*".
var anyState = validator{version: zk.AnyVersion}

func dataValidator(st zk.Stat, data string) validator {
	return validator{st.Version, st.Czxid, digest(st.Mzxid.String(), data)}
}

func aclValidator(st zk.Stat, acl []zk.ACL) validator {
	var texts []string
	for _, a := range acl {
		texts = append(texts, a.Scheme, a.ID, strconv.Itoa(int(a.Perm)))
	}
	return validator{st.Aversion, st.Czxid, digest(texts...)}
}

func (v validator) etag() string {
	return fmt.Sprintf(`"%d-%x-%s"`, v.version, int64(v.czxid), v.digest)
}

// jsonETag returns the ETag of a znode's JSON form. v must be the validator of
// its data.
func (v validator) jsonETag(st zk.Stat) string {
	shown := fmt.Sprint(st.Pzxid, st.Cversion, st.Aversion, st.NumChildren, st.Ctime.UnixMilli(), st.Mtime.UnixMilli())
	return strings.TrimSuffix(v.etag(), `"`) + "-" + digest(shown)[:12] + `"`
}

// covers reports whether state matches v, taking the wildcards of v into
// account.
func (v validator) covers(state validator) bool {
	return (v.version == zk.AnyVersion || v.version == state.version) &&
		(v.czxid == 0 || v.czxid == state.czxid) && (v.digest == "" || v.digest == state.digest)
}

// parseValidator parses an ETag without its quotes. It also accepts the short
// forms that callers can build from a Stat: VERSION, VERSION-CZXID and *-CZXID.
func parseValidator(text string) (v validator, ok bool) {
	if text == "*" || text == "-1" {
		return anyState, true
	}
	v = anyState
	unsigned, wrapped := strings.CutPrefix(text, "-") // a version turns negative after 2^31 writes
	parts := strings.Split(unsigned, "-")
	if wrapped {
		parts[0] = "-" + parts[0]
	}
	if parts[0] != "*" {
		n, err := strconv.ParseInt(parts[0], 10, 32)
		if err != nil || wrapped && n >= int64(zk.AnyVersion) {
			return v, false
		}
		v.version = int32(n)
	}
	if len(parts) > 1 {
		z, err := strconv.ParseUint(parts[1], 16, 63)
		if err != nil {
			return v, false
		}
		v.czxid = zk.Zxid(z)
	}
	if len(parts) > 2 {
		v.digest = parts[2]
		return v, v.digest != ""
	}
	return v, true
}

// namesVersion reports whether the version field of a JSON body asks for a
// specific version. It is false for 0 and -1, which callers send when they do
// not mean to give a version.
func namesVersion(v int32) bool { return v != 0 && v != zk.AnyVersion }

// etagList is the parsed value of an If-Match or If-None-Match header.
type etagList struct {
	given  bool
	star   bool
	etags  []string    // in quotes, without W/
	states []validator // parsed from the ETags that have this package's form
}

// parseETags parses the named header, which is If-Match or If-None-Match. It
// treats a weak ETag as a strong one, because compressing proxies mark ETags as
// weak, so a caller behind such a proxy never sees a strong ETag.
func parseETags(header http.Header, name string) (list etagList, err error) {
	lines, given := header[name]
	if !given {
		return list, nil
	}
	malformed := badRequest(name + " is *, a list of ETags, or a version")
	for rest := strings.Join(lines, ","); ; {
		rest = strings.TrimLeft(rest, ", \t")
		if rest == "" {
			break
		}
		var text string
		rest = strings.TrimPrefix(rest, "W/")
		quoted := strings.HasPrefix(rest, `"`)
		if quoted {
			var closed bool
			text, rest, closed = strings.Cut(rest[1:], `"`)
			if !closed {
				return list, malformed
			}
		} else {
			text, rest, _ = strings.Cut(rest, ",")
			text = strings.TrimSpace(text)
		}
		v, ok := parseValidator(text)
		switch {
		case ok:
			list.states = append(list.states, v)
		case !quoted || text == "":
			return list, malformed
		}
		list.given, list.star = true, list.star || text == "*"
		list.etags = append(list.etags, `"`+text+`"`)
	}
	if !list.given {
		return list, malformed
	}
	return list, nil
}

// covers reports whether any ETag in the list matches any of the given states.
func (l etagList) covers(states ...validator) bool {
	return slices.ContainsFunc(l.states, func(v validator) bool { return slices.ContainsFunc(states, v.covers) })
}

// conditions holds the preconditions of a request. The request proceeds only if
// all of them are met.
type conditions struct {
	match, noneMatch etagList
	version          validator // from the query parameter version
}

// readConditions parses the request's preconditions into c.conditions. If the
// route has no ETags, readConditions also evaluates the preconditions. Routes
// that have ETags evaluate them later, when they know the current ETag.
func (c *call) readConditions() (err error) {
	k := &c.conditions
	if k.match, err = parseETags(c.r.Header, "If-Match"); err != nil {
		return err
	}
	if slices.Equal(k.match.etags, []string{`"-1"`}) { // -1 is ZooKeeper's "any version"
		k.match = etagList{}
	}
	if k.noneMatch, err = parseETags(c.r.Header, "If-None-Match"); err != nil {
		return err
	}
	k.version = anyState
	switch c.route.path {
	case "api/v1/znodes/*", "znodes/v1/*":
		if c.query.Has("version") && c.route.method != http.MethodGet {
			var ok bool
			if k.version, ok = parseValidator(strings.Trim(c.query.Get("version"), `"`)); !ok {
				return badRequest("version is a version of the znode, or -1")
			}
		}
		return nil
	case "", "ui/*":
		return nil
	}
	return c.checkWithoutETag()
}

func preconditionFailed(detail string) error {
	return reject(http.StatusPreconditionFailed, "PreconditionFailed", detail)
}

// checkWithoutETag evaluates the request's preconditions for a resource that
// has no ETag.
func (c *call) checkWithoutETag() error {
	switch k := &c.conditions; {
	case k.match.given && !k.match.star:
		return preconditionFailed("If-Match does not hold: there is no ETag here")
	case k.noneMatch.star && c.route.method != http.MethodGet:
		return preconditionFailed("If-None-Match: * holds only for a znode that does not exist")
	}
	return nil
}

// checkRead evaluates the preconditions of a GET request against the resource's
// current ETag, and sets the ETag header. If-Match holds if it names that ETag.
// It also holds if it matches one of the given validators, which describe the
// znode's current state.
//
// If done is true, the calling route must not write a body, because either the
// precondition has failed or checkRead has responded with 304 Not Modified.
func (c *call) checkRead(etag string, states ...validator) (done bool, err error) {
	k := &c.conditions
	if k.match.given && !k.match.star && !slices.Contains(k.match.etags, etag) && !k.match.covers(states...) {
		return true, preconditionFailed("If-Match does not hold: the ETag is " + etag)
	}
	c.w.Header().Set("ETag", etag)
	c.w.Header().Set("Cache-Control", "no-cache") // makes caches revalidate on every request
	same := k.noneMatch.star || slices.Contains(k.noneMatch.etags, etag)
	if c.has("raw") { // a raw response has only the data, so the ETag that a PUT returned is valid too
		same = same || slices.ContainsFunc(states, func(v validator) bool {
			return slices.Contains(k.noneMatch.states, v)
		})
	}
	if same {
		c.w.WriteHeader(http.StatusNotModified)
	}
	return same, nil
}

// hasVersion reports whether any precondition names a specific version.
func (k *conditions) hasVersion() bool {
	return slices.ContainsFunc(slices.Concat(k.match.states, k.noneMatch.states, []validator{k.version}),
		func(v validator) bool { return v.version != zk.AnyVersion })
}

// onlyVersion reports whether the preconditions require no more than that the
// znode exists with a certain version, and returns that version. A write can
// check such a precondition by itself, so the znode does not have to be read
// first, and the HTTP caller needs no read permission.
func (k *conditions) onlyVersion() (version int32, ok bool) {
	v := k.version
	if k.match.given {
		if len(k.match.etags) != 1 || len(k.match.states) != 1 || v != anyState {
			return 0, false
		}
		v = k.match.states[0]
	}
	return v.version, !k.noneMatch.given && v.czxid == 0 && v.digest == ""
}

// checkWrite evaluates the preconditions of a write against the current state
// of the znode at path. Pass no states if the znode does not exist.
func (k *conditions) checkWrite(path string, states ...validator) error {
	if k.match.given && !k.match.covers(states...) ||
		k.version != anyState && !slices.ContainsFunc(states, k.version.covers) {
		code := zk.ErrGuard // the znode was deleted, and may have been created again
		for _, v := range append(k.match.states, k.version) {
			if v != anyState && len(states) > 0 && (v.czxid == 0 || v.czxid == states[0].czxid) {
				code = zk.ErrBadVersion
			}
		}
		why := errors.New("the znode is not in the state that If-Match or version names")
		return &zk.Error{Op: "http", Path: path, Code: code, Err: why}
	}
	if k.noneMatch.covers(states...) {
		return preconditionFailed("If-None-Match does not hold for " + path)
	}
	return nil
}

// subject says which part of a znode a write changes, and therefore which
// version the write can check.
type subject uint8

const (
	subjectData  subject = iota // the data or the whole znode; the write checks the version
	subjectACL                  // the ACL; the write checks the ACL's version (aversion)
	subjectOther                // the write checks no version
)

// writeIf calls write in such a way that the write takes effect only if the
// request's preconditions hold for the znode at path.
//
// An ETag contains a digest, which the ensemble cannot compare as part of a
// write. writeIf therefore reads the znode and evaluates the preconditions
// itself. It then makes the write conditional on the czxid and version that it
// has read, and starts again if the znode has changed in the meantime. This
// detects every change but one: restoring a backup between the read and the
// write can change the data while keeping the czxid and version.
func (k *conditions) writeIf(
	ctx context.Context, s *zk.Session, path string, of subject, write func(s *zk.Session, version int32) error,
) error {
	if version, ok := k.onlyVersion(); ok && (of != subjectOther || !k.match.given && version == zk.AnyVersion) {
		return write(s, version)
	}
	for pacer := wait.NewPacer(); ; {
		var states []validator
		guards, version := []zk.Op{zk.OpCheckAbsent(path)}, zk.AnyVersion
		data, st, err := s.GetString(ctx, path, zk.Linearizable)
		if err == nil {
			states = []validator{dataValidator(st, data)}
			guards = []zk.Op{zk.OpCheckCreated(path, zk.Token(st.Czxid))}
			if k.hasVersion() {
				guards = append(guards, zk.OpCheck(path, st.Version))
			}
		} else if !errors.Is(err, zk.ErrNoNode) {
			return err
		}
		if err == nil && of == subjectACL {
			acl, st, err := s.GetACL(ctx, path)
			if err != nil {
				return err
			}
			// This request writes an ACL, so compare If-Match with the ACL's
			// state. In a value such as VERSION-CZXID, VERSION then means the
			// ACL's version (aversion). The exception is an If-Match that has
			// the current ETag of the znode's data, including the digest. That
			// value is compared with the data's state.
			if !slices.Contains(k.match.states, states[0]) {
				states[0] = aclValidator(st, acl)
			}
			if k.hasVersion() {
				version = st.Aversion
			}
		}
		if err := k.checkWrite(path, states...); err != nil {
			return err
		}
		if err := write(s.Guarded(nil, guards...), version); zk.CodeOf(err) != zk.ErrRolledBack {
			return err
		}
		if err := pacer.Pause(ctx); err != nil {
			return &zk.Error{Op: "http", Path: path, Code: zk.ErrUnavailable, Err: err}
		}
	}
}

// applyIf is like writeIf, but for a write that consists of the single
// operation that op returns.
func (k *conditions) applyIf(
	ctx context.Context, s *zk.Session, path string, of subject, op func(version int32) zk.Op,
) (r zk.Result, err error) {
	err = k.writeIf(ctx, s, path, of, func(s *zk.Session, version int32) error {
		r, err = s.Do(ctx, op(version))
		return err
	})
	return r, err
}
