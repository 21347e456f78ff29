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

// This file parses query parameters and headers. Input that cannot be
// understood is rejected instead of being ignored.

// parameter is a query parameter of a route.
type parameter struct {
	name    string
	boolean bool
}

// takes builds a route's list of query parameters from their space-separated
// names. The suffix ":bool" marks a boolean parameter.
func takes(names string) (list []parameter) {
	for word := range strings.FieldsSeq(names) {
		name, boolean := strings.CutSuffix(word, ":bool")
		list = append(list, parameter{name, boolean})
	}
	return list
}

// All routes of ZooKeeper's REST gateway accept the same parameter names. The
// session routes do not read any boolean parameter, so their list marks none.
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

// isBoolean reports whether name is a boolean parameter of any route that has
// the same path as r, whatever its HTTP method. Including the other methods
// means that even a GET, which ignores unknown parameters, rejects an invalid
// value such as recursive=perhaps.
func (r *route) isBoolean(name string) bool {
	return slices.ContainsFunc(routes, func(other route) bool {
		return other.path == r.path && slices.Contains(other.query, parameter{name, true})
	})
}

// mayBeEmpty lists the non-boolean parameters for which an empty value is
// meaningful. For any other parameter, an empty value most likely comes from an
// unset variable in a script, so it is rejected.
var mayBeEmpty = []string{"after", "from", "match", "name", "callback"}

// checkQuery parses the query into c.query and c.enabled before the route runs.
// It rejects a query that is malformed or ambiguous. net/url would silently
// drop a malformed parameter, which might be the precondition of a write.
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
			if !c.gateway { // ZooKeeper's gateway treats a name without a value as false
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

// checkParameter rejects a query parameter of api/v1 or of the gateway that is
// empty or unknown. GET requests may have unknown parameters, because callers
// add such parameters to bypass caches. Even a GET is rejected if the name
// looks like a misspelling of a known parameter.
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

// resembles reports whether a and b differ by at most one inserted, deleted or
// replaced letter, or by two adjacent letters that are swapped.
func resembles(a, b string) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	return len(a) <= 1 && len(b) <= 1 || len(a) == 2 && len(b) == 2 && a[0] == b[1] && a[1] == b[0]
}

// authUses reports whether Handler.Auth depends on the named query parameter,
// such as an access token. It finds out by calling Auth again without the
// parameter.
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

// has reports whether the named boolean parameter is true. The route must
// declare the parameter as a boolean.
func (c *call) has(name string) bool { return slices.Contains(c.enabled, name) }

// number parses the named query parameter as an integer. Its second argument is
// the default, which it returns if the parameter is absent. Its third argument
// is the highest valid value. The lowest valid value is 1, or 0 if the default
// is 0.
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

// duration parses the named query parameter as a duration such as 30s, or as a
// number of seconds, and rejects a negative value. Its second argument is the
// default, which it returns if the parameter is absent.
func (c *call) duration(name string, otherwise time.Duration) (time.Duration, error) {
	d, err := c.signedDuration(name, otherwise)
	if d < 0 {
		return 0, badRequest(name + " is a time such as 30s")
	}
	return d, err
}

// signedDuration is like duration, but accepts a negative value.
func (c *call) signedDuration(name string, otherwise time.Duration) (time.Duration, error) {
	text := c.query.Get(name)
	if text == "" {
		return otherwise, nil
	}
	return parseDuration(name, text)
}

// parseDuration parses the value of the named parameter or field as a duration
// such as 30s, or as a number of seconds.
func parseDuration(name, text string) (time.Duration, error) {
	if _, err := strconv.ParseUint(strings.TrimPrefix(text, "-"), 10, 31); err == nil {
		text += "s"
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, badRequest(name + " is a time such as 30s")
	}
	return d, nil
}

// choice returns the value of the named parameter, which must be one of words.
// The default is the first word.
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

// path returns the path of the znode that the request refers to. The caller may
// have escaped the slashes in the path as %2F.
func (c *call) path() (string, error) {
	path := c.argument()
	if !strings.HasPrefix(path, "/") {
		path = "/" + path
	}
	return path, zk.ValidPath(path)
}

// pathAndSession returns the path of the znode that the request refers to, and
// the session in which the request runs.
func (c *call) pathAndSession() (path string, s *zk.Session, err error) {
	if path, err = c.path(); err == nil {
		s, err = c.session()
	}
	return path, s, err
}

// negotiate returns the media type to which the request's Accept header gives
// the highest weight. Its first argument is the route's default. The other
// types count only if the header names them explicitly, and the last type wins
// a tie.
func (c *call) negotiate(usual string, others ...string) string {
	weights := map[string]float64{}
	for item := range strings.SplitSeq(strings.Join(c.r.Header.Values("Accept"), ","), ",") {
		name, params, _ := mime.ParseMediaType(item)
		weight, err := strconv.ParseFloat(params["q"], 64)
		if err != nil {
			weight = 1
		}
		weights[name] = weight
	}
	best, highest := usual, 0.0
	family, _, _ := strings.Cut(usual, "/")
	for _, name := range [...]string{"*/*", family + "/*", usual} { // the most specific entry counts
		if weight, ok := weights[name]; ok {
			highest = weight
		}
	}
	for _, name := range others {
		if weight := weights[name]; weight > 0 && weight >= highest {
			best, highest = name, weight
		}
	}
	return best
}

// The media types among which routes choose.
const (
	mediaJSON  = "application/json"
	mediaXML   = "application/xml"
	mediaBytes = "application/octet-stream"
)

// writeNoContent responds with status 204 if err is nil. It returns err.
func (c *call) writeNoContent(err error) error {
	if err == nil {
		c.w.WriteHeader(http.StatusNoContent)
	}
	return err
}
