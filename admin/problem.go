// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// problem is an error response in the format of RFC 9457 (problem details).
type problem struct {
	Title  string  `json:"title"`
	Status int     `json:"status"`
	Code   string  `json:"code"`           // a name that programs can match on
	ZK     zk.Code `json:"zk,omitempty"`   // ZooKeeper's numeric error code
	Path   string  `json:"path,omitempty"` // the znode that the error is about
	Detail string  `json:"detail,omitempty"`
	Step   *int    `json:"failedIndex,omitempty"` // the index of a transaction's failed operation
	Moved  int     `json:"moved,omitempty"`       // jobs that a redrive moved before it failed
	Count  int     `json:"count,omitempty"`       // jobs that another bulk request changed before it failed
	Zxid   string  `json:"zxid,omitempty"`

	MaybeApplied bool `json:"maybeApplied,omitempty"` // the outcome of the write is unknown
}

func (p *problem) Error() string { return p.Title + ": " + p.Detail }

// reject returns an error that has an HTTP status and no zk.Code.
func reject(status int, code, detail string) error {
	return &problem{Title: http.StatusText(status), Status: status, Code: code, Detail: detail}
}

func badRequest(detail string) error { return reject(http.StatusBadRequest, "BadRequest", detail) }

// statuses maps each zk.Code to its HTTP status and to its name in error
// responses. Any other code is reported as an internal server error.
var statuses = map[zk.Code]struct {
	status int
	name   string
}{
	zk.ErrBadArguments:            {400, "BadArguments"},
	zk.ErrInvalidACL:              {400, "InvalidACL"},
	zk.ErrAuthFailed:              {401, "AuthFailed"},
	zk.ErrNoAuth:                  {403, "NoAuth"},
	zk.ErrNoNode:                  {404, "NoNode"},
	zk.ErrUnknownSession:          {404, "UnknownSession"},
	zk.ErrNodeExists:              {409, "NodeExists"},
	zk.ErrNotEmpty:                {409, "NotEmpty"},
	zk.ErrNoChildrenForEphemerals: {409, "NoChildrenForEphemerals"},
	zk.ErrReconfigInProgress:      {409, "ReconfigInProgress"},
	zk.ErrNoQuorumForConfig:       {409, "NoQuorumForConfig"},
	zk.ErrHasQuorum:               {409, "HasQuorum"},
	zk.ErrClusterMismatch:         {409, "ClusterMismatch"},
	zk.ErrOtherHistory:            {409, "OtherHistory"},
	zk.ErrWiped:                   {409, "Wiped"},
	zk.ErrSessionExpired:          {410, "SessionExpired"},
	zk.ErrSessionMoved:            {410, "SessionMoved"},
	zk.ErrBadVersion:              {412, "BadVersion"},
	zk.ErrGuard:                   {412, "Guard"},
	zk.ErrTooLarge:                {413, "TooLarge"},
	zk.ErrDataInconsistency:       {422, "DamagedData"},
	zk.ErrThrottled:               {429, "Throttled"},
	zk.ErrUnimplemented:           {501, "Unimplemented"},
	zk.ErrClosed:                  {503, "Closed"},
	zk.ErrUnavailable:             {503, "Unavailable"},
	zk.ErrNotMember:               {503, "NotMember"},
	zk.ErrSuspended:               {503, "Suspended"},
	zk.ErrStale:                   {503, "Stale"},
	zk.ErrViewExpired:             {503, "ViewExpired"},
	zk.ErrQuotaExceeded:           {507, "QuotaExceeded"},
	zk.ErrNoSpace:                 {507, "NoSpace"},
}

// conflicts lists the errors of package recipes that an HTTP caller can do
// something about. They are reported with status 409.
var conflicts = [...]struct {
	err         error
	name, title string
}{
	{recipes.ErrMismatch, "InTheWay", "a znode is in the way"},
	{recipes.ErrBroken, "Broken", "another client deleted the znode in the wait queue"},
}

// problemOf converts an error to a problem with an HTTP status.
func problemOf(err error) *problem {
	if p, ok := errors.AsType[*problem](err); ok {
		return new(*p) // a copy, because it gets modified and errors such as errShutdown are shared
	}
	code := zk.CodeOf(err)
	p := &problem{
		Title: code.Error(), Code: "System", Status: 500, ZK: code, Detail: err.Error(),
		MaybeApplied: zk.MaybeApplied(err),
	}
	if s, ok := statuses[code]; ok {
		p.Status, p.Code = s.status, s.name
	}
	for _, c := range conflicts {
		if errors.Is(err, c.err) {
			p.Title, p.Status, p.Code, p.ZK = c.title, http.StatusConflict, c.name, 0
		}
	}
	if errors.Is(err, context.DeadlineExceeded) {
		p.Status, p.Code = http.StatusGatewayTimeout, "Timeout"
	}
	if t, ok := errors.AsType[*zk.TxnError](err); ok {
		p.Step = &t.Index
	}
	if e, ok := errors.AsType[*zk.Error](err); ok {
		p.Path = e.Path
		if code == zk.ErrNoNode && e.Op == "create" {
			p.Status, p.Code, p.Title = http.StatusConflict, "NoParent", "no parent"
		}
	}
	return p
}

// challenge is the value of the WWW-Authenticate header, which makes a browser
// prompt for a user name and password.
const challenge = `Basic realm="zk", charset="UTF-8"`

// writeError writes the error response for err.
func (c *call) writeError(err error) {
	if c.gateway {
		writeGatewayError(c, err)
		return
	}
	p := problemOf(err)
	head := c.w.Header()
	switch p.Status {
	case http.StatusUnauthorized:
		head.Set("WWW-Authenticate", challenge)
	case http.StatusServiceUnavailable, http.StatusTooManyRequests:
		if !errors.Is(err, zk.ErrLimitReached) {
			head.Set("Retry-After", "1")
		}
	}
	if c.h.Member != nil {
		p.Zxid = c.h.Member.Applied().String()
	}
	head.Set("Content-Type", "application/problem+json")
	c.w.WriteHeader(p.Status)
	json.NewEncoder(c.w).Encode(p)
}
