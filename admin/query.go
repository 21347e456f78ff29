// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"fmt"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
)

// This file reads query parameters and headers. It refuses what it cannot
// understand.

// parameter is a query parameter of a route.
type parameter struct {
	name    string
	boolean bool
}

// takes makes a route's parameters from their names, with spaces between them.
// The name of a boolean ends in ":bool".
func takes(names string) (list []parameter) {
	for word := range strings.FieldsSeq(names) {
		name, boolean := strings.CutSuffix(word, ":bool")
		list = append(list, parameter{name, boolean})
	}
	return list
}

// All routes of ZooKeeper's gateway take the same names. Those of sessions read no boolean.
var (
	gatewayZnodeQuery = takes(
		"view dataformat callback version null:bool op name sequence:bool ephemeral:bool session expire")
	gatewaySessionQuery = takes("view dataformat callback version null op name sequence ephemeral session expire")
)

// parameters returns the names of the route's query parameters.
func (r *route) parameters() (names []string) {
	for _, p := range r.query {
		names = append(names, p.name)
	}
	return names
}

// isBoolean reports whether a parameter is a boolean for any method of the route's
// path. So a GET, which ignores unknown parameters, still refuses recursive=perhaps.
func (r *route) isBoolean(name string) bool {
	return slices.ContainsFunc(routes, func(other route) bool {
		return other.path == r.path && slices.Contains(other.query, parameter{name, true})
	})
}

// mayBeEmpty are the parameters, besides booleans, whose empty value has a
// meaning. Elsewhere it is most likely a variable that a script has not set.
var mayBeEmpty = []string{"after", "from", "match", "name", "callback"}

// checkQuery reads the boolean parameters before the route runs. It refuses a
// query that has no single meaning, since net/url would drop a malformed
// parameter, and with it perhaps the condition of a write.
func (c *call) checkQuery() error {
	query, err := url.ParseQuery(c.r.URL.RawQuery)
	if err != nil {
		return badRequest("the query cannot be read: " + err.Error())
	}
	c.query = query
	for _, name := range slices.Sorted(maps.Keys(query)) {
		values := slices.Clone(query[name])
		if len(slices.Compact(values)) > 1 {
			return badRequest(fmt.Sprintf("%q is given more than once, with different values", name))
		}
		if err := c.checkParameter(name); err != nil {
			return err
		}
		if !c.route.isBoolean(name) {
			continue
		}
		switch strings.ToLower(values[0]) {
		case "":
			if !c.gateway { // ZooKeeper's gateway takes a bare name as false
				c.enabled = append(c.enabled, name)
			}
		case "true", "t", "1", "yes", "y", "on":
			c.enabled = append(c.enabled, name)
		case "false", "f", "0", "no", "n", "off":
		default:
			return badRequest(name + " is true or false")
		}
	}
	return nil
}

// checkParameter rejects a parameter of api/v1 that is empty or unknown. A read
// may have unknown ones, because callers add them to get past caches. It still
// rejects those that look like misspellings.
func (c *call) checkParameter(name string) error {
	if !c.gateway && !strings.HasPrefix(c.route.path, "api/v1/") {
		return nil
	}
	known := slices.Concat(c.route.parameters(), []string{"consistency"})
	if slices.Contains(known, name) {
		if c.query.Get(name) == "" && !slices.Contains(mayBeEmpty, name) && !c.route.isBoolean(name) {
			return badRequest(name + " is empty")
		}
		return nil
	}
	misspelled := slices.ContainsFunc(known, func(k string) bool { return resembles(strings.ToLower(name), k) })
	if c.route.method == http.MethodGet && !misspelled || name == "_" || c.authUses(name) {
		return nil
	}
	return badRequest(fmt.Sprintf("unknown parameter %q: this request takes %s", name, strings.Join(known, ", ")))
}

// resembles reports whether a and b differ by at most one letter, or by two
// that are swapped.
func resembles(a, b string) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	return len(a) <= 1 && len(b) <= 1 || len(a) == 2 && len(b) == 2 && a[0] == b[1] && a[1] == b[0]
}

// authUses reports whether Handler.Auth depends on a parameter, such as a token.
func (c *call) authUses(name string) bool {
	if c.h.Auth == nil {
		return false
	}
	r, query := c.r.Clone(c.r.Context()), maps.Clone(c.query)
	delete(query, name)
	r.URL.RawQuery, r.Form = query.Encode(), nil
	caller, err := c.h.Auth(r)
	return err != nil || !reflect.DeepEqual(caller, c.caller)
}

// has reports whether a boolean parameter is true. Its route must take it as one.
func (c *call) has(name string) bool { return slices.Contains(c.enabled, name) }

// number reads a count from 1 to highest. It also allows 0 if that is the default.
func (c *call) number(name string, otherwise, highest int) (int, error) {
	text := c.query.Get(name)
	if text == "" {
		return otherwise, nil
	}
	n, err := strconv.Atoi(text)
	if lowest := min(otherwise, 1); err != nil || n < lowest || n > highest {
		return 0, badRequest(fmt.Sprintf("%s is a number from %d to %d", name, lowest, highest))
	}
	return n, nil
}

// duration reads a parameter that is a duration such as 30s, or a number of
// seconds.
func (c *call) duration(name string, otherwise time.Duration) (time.Duration, error) {
	d, err := c.signedDuration(name, otherwise)
	if d < 0 {
		return 0, badRequest(name + " is a time such as 30s")
	}
	return d, err
}

// signedDuration is duration for a parameter that may be negative.
func (c *call) signedDuration(name string, otherwise time.Duration) (time.Duration, error) {
	text := c.query.Get(name)
	if text == "" {
		return otherwise, nil
	}
	if _, err := strconv.ParseUint(strings.TrimPrefix(text, "-"), 10, 31); err == nil {
		text += "s"
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, badRequest(name + " is a time such as 30s")
	}
	return d, nil
}

// choice reads a parameter that must be one of several words. The default is the
// first.
func (c *call) choice(name string, words ...string) (string, error) {
	text := c.query.Get(name)
	if text == "" {
		return words[0], nil
	}
	for _, w := range words {
		if w == text {
			return w, nil
		}
	}
	return "", badRequest(name + " is one of " + strings.Join(words, ", "))
}

// path returns the znode that the request is about. Its slashes may be escaped
// too.
func (c *call) path() (string, error) {
	path := c.argument()
	if !strings.HasPrefix(path, "/") {
		path = "/" + path
	}
	return path, zk.ValidPath(path)
}

// pathAndSession returns the znode that the request is about, and the caller's session.
func (c *call) pathAndSession() (path string, s *zk.Session, err error) {
	if path, err = c.path(); err == nil {
		s, err = c.session()
	}
	return path, s, err
}

// accepts reports whether the header Accept names a media type, and not with
// the weight 0, which excludes it.
func (c *call) accepts(mediaType string) bool {
	for item := range strings.SplitSeq(strings.Join(c.r.Header.Values("Accept"), ","), ",") {
		if name, params, _ := mime.ParseMediaType(item); name == mediaType {
			weight, err := strconv.ParseFloat(params["q"], 64)
			return err != nil || weight > 0
		}
	}
	return false
}

// writeNoContent answers with 204, unless there is an error.
func (c *call) writeNoContent(err error) error {
	if err == nil {
		c.w.WriteHeader(http.StatusNoContent)
	}
	return err
}
