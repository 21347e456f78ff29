// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/zk/zk"
)

var errNotStarted = reject(http.StatusServiceUnavailable, "NotStarted", "the member is not open yet")

// check is the result of one health check.
type check struct {
	Name   string `json:"name"`
	Status string `json:"status"` // "ok" or "failed"
	Reason string `json:"reason,omitempty"`
}

func newCheck(name string, err error) check {
	if err != nil {
		return check{name, "failed", err.Error()}
	}
	return check{name, "ok", ""}
}

func serveLivez(c *call) error {
	if c.h.Member == nil {
		return writeHealth(c, nil, newCheck("live", nil)) // startupz reports whether the member has started
	}
	return writeHealth(c, nil, newCheck("live", c.h.Member.Live()))
}

func serveJoinedz(c *call) error {
	if c.h.Member == nil {
		return writeHealth(c, nil, newCheck("started", errNotStarted))
	}
	return writeHealth(c, nil, newCheck("joined", c.h.Member.Joined()))
}

func serveStartupz(c *call) error {
	if c.h.Member == nil {
		return writeHealth(c, nil, newCheck("started", errNotStarted))
	}
	return writeHealth(c, nil, newCheck("started", nil)) // Open has loaded the log and snapshot
}

// linearTime bounds how long readyz waits for the leader to answer.
const linearTime = time.Second

func serveReadyz(c *call) error {
	m := c.h.Member
	if m == nil {
		return writeHealth(c, nil, newCheck("started", errNotStarted))
	}
	h := m.Health(c.r.Context())
	checks := []check{newCheck("started", nil), newCheck("live", h.Live), newCheck("ready", h.Ready)}
	if c.has("linearizable") && h.Ready == nil {
		ctx, cancel := context.WithTimeout(c.r.Context(), linearTime)
		defer cancel()
		checks = append(checks, newCheck("linearizable", m.Ready(ctx)))
	}
	return writeHealth(c, m, checks...)
}

// writeHealth responds with the results of the checks. The body is JSON if the
// caller prefers it. Otherwise it has one line for each check, or just "ok" if
// all checks have passed and ?verbose is not given.
//
// If m is not nil, the JSON body and the body with one line per check also list
// the slow members and the warnings that m reports. These entries do not affect
// the status code, because one slow disk must not make a load balancer take all
// members out of service.
func writeHealth(c *call, m *zk.Member, checks ...check) error {
	slow, warnings := showSlow(m), showWarnings(m)
	status, word := http.StatusOK, "ok"
	text := strings.Builder{}
	for _, k := range checks {
		if k.Status == "ok" {
			fmt.Fprintf(&text, "[+]%s ok\n", k.Name)
			continue
		}
		fmt.Fprintf(&text, "[-]%s failed: %s\n", k.Name, k.Reason)
		status, word = http.StatusServiceUnavailable, "failed"
	}
	for _, s := range slow {
		fmt.Fprintf(&text, "[!]slow %s: %s\n", s.Part, s.Detail)
	}
	for _, w := range warnings {
		fmt.Fprintf(&text, "[!]%s\n", w)
	}
	if c.negotiate("text/plain", mediaJSON) == mediaJSON {
		about := struct {
			Status    string     `json:"status"`
			Role      zk.Role    `json:"role"`
			HasLeader bool       `json:"hasLeader"`
			Checks    []check    `json:"checks"`
			Slow      []slowJSON `json:"slow,omitempty"`
			Warnings  []string   `json:"warnings,omitempty"`
		}{Status: word, Role: zk.RoleUnknown, Checks: checks, Slow: slow, Warnings: warnings}
		if c.h.Member != nil {
			info := c.h.Member.RoleInfo()
			about.Role, about.HasLeader = info.Role, info.Leader != ""
		}
		return c.writeJSON(status, about)
	}
	c.w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	c.w.WriteHeader(status)
	if status == http.StatusOK && !c.has("verbose") {
		text.Reset()
		text.WriteString("ok\n")
	}
	fmt.Fprint(c.w, text.String())
	return nil
}
