// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/quota"
	"github.com/zk/zk/recipes"
)

// This file implements the Idempotency-Key header. If a caller gets no response
// to a write request, it can send the request again with the same key to the
// same member. The handler then replays the first response instead of making
// the write twice. An enqueue also stores the key in the tree, so that it can be
// retried on any member.

const (
	// responseTTL is how long a response is stored after it was first sent.
	responseTTL = 10 * time.Minute

	// maxResponseBytes limits the total size of the stored responses. While the
	// limit is exceeded, requests with new keys are rejected.
	maxResponseBytes = 64 << 20

	// outcomeTimeout is how long a request keeps running after its caller has
	// disconnected, so that a retry can learn the outcome.
	outcomeTimeout = time.Minute

	maxKey = 255
)

// responseCache stores the responses to requests with an Idempotency-Key, so
// that they can be replayed when a caller retries.
type responseCache struct {
	mu    sync.Mutex
	of    map[string]*response // by caller and key
	given []*response          // the completed responses, oldest first
	bytes int
}

// response is the recorded response to a request with an Idempotency-Key. It
// implements http.ResponseWriter, so a route writes to it as it would to the
// connection.
type response struct {
	http.ResponseWriter // the first request's writer, which is used only to set deadlines
	key                 string
	requestHash         [sha256.Size]byte
	done                chan struct{} // closed when the fields below are set
	until               time.Time
	status              int // 0 if the response was discarded
	head                http.Header
	body                bytes.Buffer
	reconfirm           func(*call) error // see call.reconfirm
}

// Header returns the headers of the recorded response.
func (a *response) Header() http.Header { return a.head }

// WriteHeader records the status code.
func (a *response) WriteHeader(status int) { a.status = status }

// Write appends p to the recorded body.
func (a *response) Write(p []byte) (int, error) {
	a.status = cmp.Or(a.status, http.StatusOK)
	return a.body.Write(p)
}

// Unwrap lets http.ResponseController find the connection.
func (a *response) Unwrap() http.ResponseWriter { return a.ResponseWriter }

func (a *response) size() int { return 512 + len(a.key) + a.body.Len() }

// writeTo sends the recorded response to w.
func (a *response) writeTo(w http.ResponseWriter) {
	maps.Copy(w.Header(), a.head)
	w.WriteHeader(a.status)
	w.Write(a.body.Bytes())
}

// begin returns the response for key. If the key is new, begin creates an empty
// response and sets first, and the calling function must then fill in the
// response and call end.
func (s *responseCache) begin(
	key string, hash [sha256.Size]byte, w http.ResponseWriter,
) (a *response, first bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.given) > 0 && time.Now().After(s.given[0].until) {
		s.bytes -= s.given[0].size()
		delete(s.of, s.given[0].key)
		s.given = s.given[1:]
	}
	a = s.of[key]
	if a != nil {
		return a, false, nil
	}
	if s.bytes > maxResponseBytes {
		return nil, false, &zk.Error{
			Op: "http", Code: zk.ErrThrottled,
			Err: fmt.Errorf("the stored responses for Idempotency-Key requests of the last %v exceed %d bytes",
				responseTTL, maxResponseBytes),
		}
	}
	if s.of == nil {
		s.of = map[string]*response{}
	}
	a = &response{ResponseWriter: w, key: key, requestHash: hash, done: make(chan struct{}), head: http.Header{}}
	s.of[key] = a
	return a, true, nil
}

// end marks a response as complete, and wakes the requests that wait for it. If
// the argument keep is true, end stores the response, so that a retry gets the
// same response. Otherwise a retry runs the request again. Pass false if the
// request has failed with a temporary error and was certainly not applied.
func (s *responseCache) end(a *response, keep bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a.ResponseWriter = nil
	if keep {
		a.until = time.Now().Add(responseTTL)
		s.given = append(s.given, a)
		s.bytes += a.size()
	} else {
		a.status = 0
		delete(s.of, a.key)
	}
	close(a.done)
}

// serveOnce runs the request's route. If the request has an Idempotency-Key
// that the same caller has used before, serveOnce replays the first response
// instead, and waits for that response if the first request is still running.
func serveOnce(c *call) error {
	key := c.r.Header.Get("Idempotency-Key")
	if key == "" || c.gateway || c.route.needs != Write {
		return c.runRoute(leaderTimeout)
	}
	if len(key) > maxKey {
		return badRequest(fmt.Sprintf("an Idempotency-Key has at most %d bytes", maxKey))
	}
	data, err := c.readBody(maxTxn)
	if err != nil {
		return err
	}
	sum := sha256.New()
	fmt.Fprintf(sum, "%s %q ", c.r.Method, c.r.URL)
	for _, name := range [...]string{"If-Match", "If-None-Match", "Zk-Session", "Zk-Lock"} {
		fmt.Fprintf(sum, "%q ", c.r.Header[name])
	}
	sum.Write(data)
	hash := [sha256.Size]byte(sum.Sum(nil))
	for {
		a, first, err := c.h.responses.begin(c.caller.identity()+" once "+key, hash, c.w)
		switch {
		case err != nil:
			return err
		case a.requestHash != hash:
			return reject(http.StatusUnprocessableEntity, "KeyReused",
				"this Idempotency-Key was used for a different request")
		case first:
			return serveFirst(c, a, data)
		}
		select {
		case <-a.done:
		case <-c.r.Context().Done():
			return &zk.Error{Op: "http", Code: zk.ErrUnavailable, Err: context.Cause(c.r.Context())}
		}
		if a.status != 0 {
			if a.reconfirm != nil {
				if err := a.reconfirm(c); err != nil {
					return err
				}
			}
			c.w.Header().Set("Idempotency-Replayed", "true")
			a.writeTo(c.w)
			return nil
		}
	}
}

// serveFirst runs the first request with a given Idempotency-Key, and records
// the response in its second argument. If the HTTP caller disconnects, the
// request keeps running for up to outcomeTimeout, because the caller's retry
// will need the outcome.
func serveFirst(c *call, a *response, data []byte) error {
	ctx, cancel := context.WithCancel(context.WithoutCancel(c.r.Context()))
	defer cancel()
	defer context.AfterFunc(c.r.Context(), func() { time.AfterFunc(outcomeTimeout, cancel) })()
	again := true
	defer func() { c.h.responses.end(a, !again) }()
	inner := *c
	inner.w, inner.r = a, c.r.WithContext(ctx)
	inner.r.Body = io.NopCloser(bytes.NewReader(data))
	timeout := leaderTimeout
	if _, ok := c.h.Member.Leader(); ok {
		timeout = outcomeTimeout // the write will be sent, so wait longer to learn its outcome
	}
	if err := inner.runRoute(timeout); err != nil {
		p := problemOf(err)
		again = !p.MaybeApplied &&
			(p.Status >= http.StatusInternalServerError || p.Status == http.StatusTooManyRequests)
		inner.writeError(err)
	} else {
		again, a.reconfirm = false, inner.reconfirm
	}
	a.writeTo(c.w)
	return nil
}

// enqueueOnce enqueues a job. Unless the job has a deduplication key of its own,
// it gets one that stands for the request's Idempotency-Key.
//
// The header must not make an enqueue fail, so the job gets no such key if the
// key would use up an enforced quota, or if the ensemble or an ACL rejects it.
func enqueueOnce(c *call, q *rawQueue, data []byte, opt recipes.EnqueueOptions) (added bool, err error) {
	ctx := c.r.Context()
	if c.r.Header.Get("Idempotency-Key") == "" || opt.Key != "" || opt.Window != 0 {
		return q.Enqueue(ctx, data, opt)
	}
	s, err := q.Session.Session(ctx)
	if err != nil {
		return false, err
	}
	if !quota.Enforced(s.Context(), q.Path) {
		keyed := opt
		keyed.Key, keyed.Window = jobKey(c, q.Path, data), responseTTL
		added, err = q.Enqueue(ctx, data, keyed)
		if !errors.Is(err, zk.ErrNoAuth) && !errors.Is(err, zk.ErrUnimplemented) {
			return added, err
		}
	}
	return q.Enqueue(ctx, data, opt)
}

// jobKey derives a deduplication key from an enqueue's Idempotency-Key. The key
// also covers the caller and the job, so that it matches only a retry. Members
// of different releases must derive the same key.
func jobKey(c *call, queue string, data []byte) string {
	sum := sha256.New()
	add := func(fields ...string) {
		for _, field := range fields {
			sum.Write(binary.BigEndian.AppendUint64(nil, uint64(len(field))))
			sum.Write([]byte(field))
		}
	}
	add(c.r.Header.Get("Idempotency-Key"), queue, string(data), c.caller.Name)
	// Leave unknown parameters out, because they may hold a credential that changes.
	for _, name := range slices.Sorted(slices.Values(c.route.parameters())) {
		if c.query.Has(name) {
			add(name, c.query.Get(name))
		}
	}
	for _, a := range c.caller.Auth {
		id := a.Cred
		if a.Scheme == "digest" { // leave the password out, because others can read the key
			id, _, _ = bytes.Cut(id, []byte(":"))
		}
		add(a.Scheme, string(id))
	}
	return hex.EncodeToString(sum.Sum(nil)[:16])
}
