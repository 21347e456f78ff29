// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
)

// Handler answers HTTP requests about one member. Set Member, and whatever else
// you want to change, before the first request, and do not change it
// afterwards. It has nothing to close. Its streams and waits end when
// [http.Server.Shutdown] is called.
//
// It reads its prefix from the pattern of an [http.ServeMux]. It needs
// [http.StripPrefix] under gorilla/mux or a nested chi router, and under a prefix
// that begins like one of its own routes, such as /ui/zk/. Its links work behind a
// proxy that changes the path.
//
// Auth may be called more than once for a request, but only when that begins. So a
// stream goes on after Auth has begun to refuse its caller.
type Handler struct {
	// Member is the member to show. As long as it is nil, requests are told that
	// it has not started.
	Member *zk.Member

	// Auth says who makes a request, and what they may do. If it returns an error,
	// the request is refused. With zk.ErrAuthFailed the browser asks for a name
	// and a password. Auth is not called for health and metrics, which are for
	// everybody. Nil means Local(Read), which is not safe behind a proxy on the
	// same host: see [Local], [Password] and [Any].
	//
	// Before a query parameter is rejected as unknown, Auth is called again
	// without it. If that changes the result, the parameter is Auth's own.
	Auth func(*http.Request) (Caller, error)

	// ZooKeeper is a *wire.Server of the same member, or nil. It adds the commands
	// of ZooKeeper's AdminServer below commands/, and ZooKeeper's metrics to ours.
	// The server need not serve.
	ZooKeeper ZooKeeper

	// MetricsAuth has the identities with which the metrics read queues and schedules.
	// Without any they read only what everybody may. Metrics need no login, so all who
	// reach the handler see the paths and counts of what these identities may read.
	// An invalid identity fails the scrape.
	MetricsAuth []zk.Auth

	sites       http.CrossOriginProtection // refuses changes that another site's page asks for
	sessions    sessionTable
	recipeCache recipeCache
	queuesSeen  queuesSeen
	responses   responseCache
	shutdowns   shutdowns
}

// call is one request and its response. Each route has a handler function, which
// reads the call and writes to it.
type call struct {
	h       *Handler
	w       http.ResponseWriter
	r       *http.Request
	route   *route
	gateway bool   // the path is in ZooKeeper's REST gateway, even if no route matches
	rest    string // the part of the path that matches the route's star
	caller  Caller

	query      url.Values
	enabled    []string // the boolean parameters that are true
	conditions conditions

	// serving is canceled when the server begins to shut down. It is only set
	// for a route that waits.
	serving context.Context

	// reconfirm is set by a route whose answer promises a lease. It renews the
	// lease before that answer is replayed for an Idempotency-Key.
	reconfirm func(*call) error
}

// route is a method and a path, with the function that serves them. A star at
// the end of its path stands for whatever follows.
type route struct {
	method string // GET includes HEAD
	path   string
	needs  Access
	serve  func(*call) error
	query  []parameter // without consistency, which all routes of api/v1 take
}

// waits reports whether the caller decides how long the route takes.
func (r *route) waits() bool { return slices.Contains(r.query, parameter{name: "wait"}) }

var routes = []route{
	{"GET", "livez", accessPublic, serveLivez, takes("verbose:bool")},
	{"GET", "readyz", accessPublic, serveReadyz, takes("verbose:bool linearizable:bool")},
	{"GET", "healthz", accessPublic, serveReadyz, takes("verbose:bool linearizable:bool")},
	{"GET", "startupz", accessPublic, serveStartupz, takes("verbose:bool")},
	{"GET", "joinedz", accessPublic, serveJoinedz, takes("verbose:bool")},
	{"GET", "", Read, serveConsole, nil},
	{"GET", "ui/*", Read, serveAsset, nil},
	{"GET", "metrics", accessPublic, serveMetrics, nil},
	{"GET", "commands", Read, listCommands, nil},
	{"GET", "commands/*", Read, runCommand, nil},
	{"POST", "commands/*", Operate, runCommand, nil},

	{"GET", "znodes/v1/*", Read, gatewayGet, gatewayZnodeQuery},
	{"PUT", "znodes/v1/*", Write, gatewayPut, gatewayZnodeQuery},
	{"POST", "znodes/v1/*", Write, gatewayCreate, gatewayZnodeQuery},
	{"DELETE", "znodes/v1/*", Write, gatewayDelete, gatewayZnodeQuery},
	{"POST", "sessions/v1/*", Write, gatewayOpenSession, gatewaySessionQuery},
	{"PUT", "sessions/v1/*", Write, gatewayRenewSession, gatewaySessionQuery},
	{"DELETE", "sessions/v1/*", Write, gatewayCloseSession, gatewaySessionQuery},

	{"GET", "api/v1/openapi.json", Read, serveOpenAPI, nil},
	{"GET", "api/v1/znodes/*", Read, getZnode,
		takes("view encoding raw:bool limit after offset from match stat:bool data:bool")},
	{"PUT", "api/v1/znodes/*", Write, putZnode, takes("view version create:bool parents:bool")},
	{"POST", "api/v1/znodes/*", Write, postZnode, takes("mode ttl sequential:bool parents:bool")},
	{"DELETE", "api/v1/znodes/*", Write, deleteZnode, takes("version recursive:bool")},
	{"POST", "api/v1/txn", Write, runTxn, nil},
	{"POST", "api/v1/multiread", Read, multiRead, nil},
	{"GET", "api/v1/watch/*", Read, serveWatch, takes("mode wait after data:bool")},
	{"GET", "api/v1/recipes/*", Read, getRecipes, takes("here:bool kind match limit after")},
	{"GET", "api/v1/queues/*", Read, listJobs, takes("layout limit after status count:bool")},
	{"POST", "api/v1/queues/*", Write, enqueueJob, takes("layout key window delay id keep orderKey priority")},
	{"PATCH", "api/v1/queues/*", Write, patchQueue, nil},
	{"DELETE", "api/v1/queues/*", Write, deleteJob, takes("layout job")},
	{"GET", "api/v1/jobs/*", Read, getJob, takes("id")},
	{"DELETE", "api/v1/jobs/*", Write, cancelJob, takes("id")},
	{"POST", "api/v1/redrive/*", Write, redriveJobs, takes("layout wait")},
	{"POST", "api/v1/run-now/*", Write, runJobsNow, takes("layout wait")},
	{"POST", "api/v1/purge/*", Write, purgeJobs, takes("layout wait")},
	{"GET", "api/v1/dead-letters/*", Read, findDeadLetters, nil},
	{"GET", "api/v1/schedules/*", Read, getSchedule, nil},
	{"PATCH", "api/v1/schedules/*", Write, patchSchedule, nil},
	{"POST", "api/v1/run/*", Write, runSchedule, nil},
	{"GET", "api/v1/locks/*", Read, getHolders, nil},
	{"POST", "api/v1/locks/*", Write, takeLock, takes("wait ttl")},
	{"PUT", "api/v1/locks/*", Write, renewGrant, nil},
	{"DELETE", "api/v1/locks/*", Write, releaseGrant, nil},
	{"GET", "api/v1/elections/*", Read, getHolders, nil},
	{"POST", "api/v1/elections/*", Write, campaign, takes("wait ttl")},
	{"PUT", "api/v1/elections/*", Write, renewGrant, nil},
	{"DELETE", "api/v1/elections/*", Write, releaseGrant, nil},
	{"GET", "api/v1/sessions", Read, listSessions, takes("limit after match")},
	{"POST", "api/v1/sessions", Write, openSession, takes("ttl")},
	{"GET", "api/v1/sessions/*", Read, getSession, nil},
	{"PUT", "api/v1/sessions/*", Write, renewOwnSession, nil},
	{"DELETE", "api/v1/sessions/*", Write, endSession, nil},
	{"GET", "api/v1/status", Read, getStatus, nil},
	{"GET", "api/v1/members", Read, listMembers, nil},
	{"POST", "api/v1/members", Operate, addMember, nil},
	{"DELETE", "api/v1/members/*", Operate, removeMember, takes("force:bool")},
	{"POST", "api/v1/leader", Operate, transferLeadership, nil},
	{"POST", "api/v1/recover-quorum", Operate, recoverQuorum, nil},
	{"POST", "api/v1/snapshots", Operate, takeSnapshot, nil},
	{"GET", "api/v1/backup", Operate, getBackup, nil},
	{"POST", "api/v1/restore", Operate, restoreBackup, takes("ensemble")},
}

// ServeHTTP answers a request.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := &call{h: h, w: w, r: r}
	head := w.Header()
	head.Set("X-Content-Type-Options", "nosniff")
	head.Set("Cross-Origin-Resource-Policy", "same-origin")
	head.Set("Referrer-Policy", "no-referrer")
	head.Set("Cache-Control", "no-store")
	for _, step := range [...]func(*call) error{
		(*call).findRoute, (*call).authorize, (*call).checkQuery, (*call).checkHeaders, (*call).readConditions,
		(*call).catchUp, serveOnce,
	} {
		if err := step(c); err != nil {
			c.writeError(err)
			return
		}
	}
}

// authorize checks that the caller may take the route.
func (c *call) authorize() error {
	if c.route.needs == accessPublic {
		return nil
	}
	if c.h.Member == nil {
		return errNotStarted
	}
	auth := c.h.Auth
	if auth == nil {
		auth = Local(Read)
	}
	var err error
	if c.caller, err = auth(c.r); err != nil {
		if p := problemOf(err); p.Status != http.StatusUnauthorized && p.Status != http.StatusForbidden {
			return reject(http.StatusForbidden, "NoAuth", err.Error())
		}
		return err
	}
	if c.caller.Access > Operate || c.caller.Access < c.route.needs {
		return reject(http.StatusForbidden, "ReadOnly",
			"this requires "+c.route.needs.String()+" access, and the caller has "+c.caller.Access.String()+
				": see Handler.Auth")
	}
	if err := c.h.sites.Check(c.r); err != nil {
		return reject(http.StatusForbidden, "OtherSite", "cross-site requests cannot make changes")
	}
	return nil
}

// catchUpTime is how long a request waits for a zxid that its caller has seen on
// another member.
const catchUpTime = 5 * time.Second

// catchUp waits until this member has applied the zxid in the header
// Zk-Min-Zxid. Callers copy that from an earlier response's Zk-Zxid, and so read
// their own writes on any member. With ?consistency=linearizable it also waits
// for what the leader has committed.
func (c *call) catchUp() error {
	if c.route.needs == accessPublic {
		return nil
	}
	if text := c.r.Header.Get("Zk-Min-Zxid"); text != "" {
		z, err := strconv.ParseInt(strings.TrimPrefix(text, "0x"), 16, 64)
		if err != nil {
			return badRequest("the header Zk-Min-Zxid is a zxid such as 0x1f")
		}
		ctx, cancel := context.WithTimeout(c.r.Context(), catchUpTime)
		defer cancel()
		if err := c.h.Member.CheckZxid(ctx, zk.Zxid(z)); err != nil {
			if errors.Is(err, zk.ErrOtherHistory) { // send a valid zxid for the next request
				c.w.Header().Set("Zk-Zxid", c.h.Member.Applied().String())
			}
			return err
		}
	}
	if err := c.syncIfAsked(); err != nil {
		return err
	}
	c.w.Header().Set("Zk-Zxid", c.h.Member.Applied().String())
	return nil
}

func (c *call) syncIfAsked() error {
	how, err := c.choice("consistency", "local", "linearizable")
	if err != nil || how == "local" || c.route.needs != Read { // a change goes through the leader anyway
		return err
	}
	s, err := c.session()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.r.Context(), leaderTimeout)
	defer cancel()
	return s.Sync(ctx)
}

func (c *call) findRoute() error {
	path := strings.TrimPrefix(c.r.URL.EscapedPath(), "/")
	allowed := c.match(path)
	if c.route == nil && allowed == "" {
		allowed = c.match(unmounted(c.r.Pattern, path))
	}
	switch {
	case c.route != nil:
		if c.route.waits() { // before Auth, which may be slow: a server reports no shutdown that has begun
			c.serving = c.h.shutdowns.contextOf(c.r)
		}
		return nil
	case allowed != "":
		c.w.Header().Set("Allow", allowed)
		return reject(http.StatusMethodNotAllowed, "MethodNotAllowed", "the allowed methods are "+allowed)
	}
	return reject(http.StatusNotFound, "NoRoute", "no such route")
}

// match looks for the route of an escaped path. If the path has routes only for
// other methods, it returns those methods.
func (c *call) match(path string) (allowed string) {
	for i := range routes {
		r := &routes[i]
		prefix, open := strings.CutSuffix(r.path, "*")
		if path != r.path && !(open && (strings.HasPrefix(path, prefix) || path == strings.TrimSuffix(prefix, "/"))) {
			continue
		}
		c.gateway = isGatewayPath(r.path)
		if c.r.Method == r.method || c.r.Method == "HEAD" && r.method == "GET" {
			c.route, c.rest = r, strings.TrimPrefix(path, prefix)
			if len(path) < len(prefix) {
				c.rest = ""
			}
			return ""
		}
		if allowed != "" {
			allowed += ", "
		}
		allowed += r.method
	}
	return allowed
}

// unmounted removes the prefix that an http.ServeMux has matched from the path.
// So the handler works there without http.StripPrefix.
func unmounted(pattern, path string) string {
	_, at, _ := strings.Cut(pattern, "/") // a method and a host may come first
	left := path
	for want, more, ok := strings.Cut(at, "/"); ok; want, more, ok = strings.Cut(more, "/") {
		var got string
		if got, left, ok = strings.Cut(left, "/"); !ok || got != want && !strings.HasPrefix(want, "{") {
			return path
		}
	}
	return left
}

// argument returns what follows the route's path, unescaped.
func (c *call) argument() string {
	rest, _ := url.PathUnescape(c.rest) // net/http has checked the escapes
	return rest
}

// sessions returns the sessions of the request's caller.
func (c *call) sessions() callerSessions { return callerSessions{&c.h.sessions, c.h.Member, c.caller} }

// session returns the session in which the caller reads and changes znodes. That
// is the one in the header Zk-Session, or else a local session, which costs no
// write.
func (c *call) session() (*zk.Session, error) {
	if token := c.r.Header.Get("Zk-Session"); token != "" {
		return c.sessions().attach(c.r.Context(), token)
	}
	return c.sessions().local()
}

// clearWriteDeadline lifts the server's WriteTimeout, which would cut off a
// stream or a long wait.
func (c *call) clearWriteDeadline() { http.NewResponseController(c.w).SetWriteDeadline(time.Time{}) }

// writeBody writes the body of the response.
func (c *call) writeBody(b []byte) error {
	c.w.Write(b) // an error means that the caller has closed the connection
	return nil
}

// writeJSON writes v as JSON.
func (c *call) writeJSON(status int, v any) error {
	c.w.Header().Set("Content-Type", "application/json")
	c.w.WriteHeader(status)
	json.NewEncoder(c.w).Encode(v) // an error means that the caller has closed the connection
	return nil
}
