// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
)

// What requests say besides their path, read strictly: what cannot be understood is refused.

// booleans lists the boolean parameters by the path of their routes.
var booleans = map[string][]string{
	"livez":            {"verbose"},
	"startupz":         {"verbose"},
	"readyz":           {"verbose", "linearizable"},
	"healthz":          {"verbose", "linearizable"},
	"znodes/v1/*":      {"null", "sequence", "ephemeral"},
	"api/v1/znodes/*":  {"raw", "stat", "data", "create", "parents", "sequential", "recursive"},
	"api/v1/recipes/*": {"here"},
	"api/v1/members/*": {"force"},
}

// checkQuery reads the boolean parameters before the route runs. It refuses a
// query that has no single meaning, since net/url would drop a malformed
// parameter, and with it perhaps the condition of a write.
func (c *call) checkQuery() error {
	query, err := url.ParseQuery(c.r.URL.RawQuery)
	if err != nil {
		return badRequest("the query cannot be read: " + err.Error())
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		values := query[name]
		if len(slices.Compact(values)) > 1 {
			return badRequest(fmt.Sprintf("%q is given more than once, with different values", name))
		}
		if !slices.Contains(booleans[c.route.path], name) {
			continue
		}
		switch strings.ToLower(values[0]) {
		case "":
			if !c.old { // ZooKeeper's gateway takes a bare name as false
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

// has reports whether a parameter that booleans lists is true.
func (c *call) has(name string) bool { return slices.Contains(c.enabled, name) }

// number is a count from 1 to most; 0 is allowed where it is what counts without one.
func (c *call) number(name string, otherwise, most int) (int, error) {
	text := c.r.URL.Query().Get(name)
	if text == "" {
		return otherwise, nil
	}
	n, err := strconv.Atoi(text)
	if least := min(otherwise, 1); err != nil || n < least || n > most {
		return 0, badRequest(fmt.Sprintf("%s is a number from %d to %d", name, least, most))
	}
	return n, nil
}

// duration is a time such as 30s, or a number of seconds.
func (c *call) duration(name string, otherwise time.Duration) (time.Duration, error) {
	text := c.r.URL.Query().Get(name)
	if text == "" {
		return otherwise, nil
	}
	if _, err := strconv.ParseUint(text, 10, 31); err == nil {
		text += "s"
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return 0, badRequest(name + " is a time such as 30s")
	}
	return d, nil
}

// choice is one of several words, the first if there is none.
func (c *call) choice(name string, words ...string) (string, error) {
	text := c.r.URL.Query().Get(name)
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

// path is the znode that the request is about. What is escaped altogether, slashes included, is understood too.
func (c *call) path() (string, error) {
	path := c.argument()
	if !strings.HasPrefix(path, "/") {
		path = "/" + path
	}
	return path, zk.ValidPath(path)
}

// about is the znode that the request is about, and the session that asks.
func (c *call) about() (path string, s *zk.Session, err error) {
	if path, err = c.path(); err == nil {
		s, err = c.session()
	}
	return path, s, err
}

// accepts tells whether the answer may be of a kind.
func (c *call) accepts(kind string) bool { return strings.Contains(c.r.Header.Get("Accept"), kind) }

// fresh is how current a read has to be: ?consistency=linearizable asks the leader.
func (c *call) fresh() ([]zk.ReadOption, error) {
	how, err := c.choice("consistency", "local", "linearizable")
	if err != nil || how == "local" {
		return nil, err
	}
	return []zk.ReadOption{zk.Linearizable}, nil
}

// The largest bodies: a znode's data, which the member may bound lower, and a transaction in JSON.
const (
	maxData = 3 << 19
	maxTxn  = 4 << 20
)

func (c *call) body(most int64) ([]byte, error) {
	b, err := io.ReadAll(http.MaxBytesReader(c.w, c.r.Body, most))
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nil, refuse(http.StatusRequestEntityTooLarge, "TooLarge", fmt.Sprintf("the body has more than %d bytes", most))
	}
	if err != nil {
		return nil, badRequest("the body ends early: " + err.Error())
	}
	return b, nil
}

// decode reads a body in JSON.
func (c *call) decode(to any) error {
	b, err := c.body(maxTxn)
	if err != nil {
		return err
	}
	d := json.NewDecoder(strings.NewReader(strings.TrimPrefix(string(b), "\ufeff"))) // some editors begin files with a mark
	d.DisallowUnknownFields()
	if err := d.Decode(to); err != nil {
		return badRequest("the body is not the JSON that is expected: " + err.Error())
	}
	if d.More() {
		return badRequest("something follows the JSON of the body")
	}
	return nil
}

// done answers a change that has nothing to tell.
func (c *call) done(err error) error {
	if err == nil {
		c.w.WriteHeader(http.StatusNoContent)
	}
	return err
}
