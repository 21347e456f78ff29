// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// eventStream is a caller that reads server-sent events.
type eventStream struct {
	t     *testing.T
	lines *bufio.Scanner
	id    string // the last one, as a browser keeps it
}

func openStream(t *testing.T, m *zk.Member, target, lastID string) *eventStream {
	t.Helper()
	h := &Handler{Member: m, Auth: func(*http.Request) (Caller, error) { return Caller{Access: Read}, nil }}
	server, listener := &http.Server{Handler: h}, make(pipeListener)
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	ours, theirs := net.Pipe()
	listener <- theirs
	fmt.Fprintf(ours, "GET /api/v1/watch%s HTTP/1.1\r\nHost: zk\r\nLast-Event-ID: %s\r\n\r\n", target, lastID)
	r, err := http.ReadResponse(bufio.NewReader(ours), httptest.NewRequest("GET", "/api/v1/watch"+target, nil))
	must(t, err)
	checkDocumented(r)
	return &eventStream{t: t, lines: bufio.NewScanner(r.Body)}
}

// wants reads events that are given as "type path".
func (s *eventStream) wants(events ...string) {
	s.t.Helper()
	for _, want := range events {
		got := ""
		for got == "" && s.lines.Scan() {
			switch field, value, _ := strings.Cut(s.lines.Text(), ": "); field {
			case "id":
				s.id = value
			case "data":
				ev := as[eventJSON](s.t, reply{body: value})
				got = strings.TrimSpace(ev.Type + " " + ev.Path)
			}
		}
		if got != want {
			s.t.Fatalf("got %q, want %q", got, want)
		}
	}
}

func commit(t *testing.T, ctx context.Context, s *zk.Session, ops ...zk.Op) {
	t.Helper()
	_, err := s.Txn(ctx, ops...)
	must(t, err)
}

func opPut(path, data string) zk.Op { return zk.OpCreate(path, []byte(data), zk.Parents) }

func TestStreamResumesOnAnotherMember(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
		ctx, cut := t.Context(), (leader+1)%3
		s, err := c.Member(leader).Session(ctx)
		must(t, err)
		stream := openStream(t, c.Member(cut), "/app", "")
		stream.wants("sync")
		commit(t, ctx, s, opPut("/app/a", ""))
		stream.wants("created /app")
		halfway := stream.id
		stream.wants("created /app/a")

		c.Isolate(cut)
		commit(t, ctx, s, zk.OpSetACL("/app/a", zk.OpenACL(), 0), zk.OpSet("/app/a", nil, 0), opPut("/app/b", ""))
		stream.wants("stale")
		poll := ask(&Handler{Member: c.Member(cut), Auth: Local(Read)}, "GET", "/api/v1/watch/app?wait=0s", "").wants(t, 204, "")
		if poll.Header.Get("Zk-Stale") != "true" {
			t.Errorf("the poll does not say that it is stale: %v", poll.Header)
		}
		other := c.Member(leader)
		openStream(t, other, "/app?after=0x1", stream.id).wants("sync", "changed /app/a", "created /app/b")
		openStream(t, other, "/app?data", stream.id).wants("sync", "acl /app/a")
		openStream(t, other, "/app?mode=node", halfway).wants("sync", "created /app", "children /app", "children /app")
		openStream(t, other, "/app?mode=children", halfway).wants("sync", "children /app")
		for _, id := range []string{"0x0", "0x7fffffffffffffff", "not ours"} {
			openStream(t, other, "/app", id).wants("resync")
		}

		quiet := openStream(t, c.Member(cut), "/quiet", "")
		quiet.wants("sync", "stale")
		c.Heal()
		quiet.wants("current")
	})
}

func TestStreamReportsLostChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, m, s := single(t, zk.Config{FeedBytes: 64 << 10})
		stream := openStream(t, m, "/", "")
		stream.wants("sync")
		commit(t, ctx, s, opPut("/large", strings.Repeat("x", 40<<10)))
		stream.wants("resync")
		commit(t, ctx, s, opPut("/small", ""))
		stream.wants("created /small")
		commit(t, ctx, s, opPut("/zookeeper/quota/small", ""))
		stream.wants("created /zookeeper/quota/small")
	})
}

// A watch without a feed still works, but cannot resume.
func TestStreamWithoutFeedCannotResume(t *testing.T) {
	for path, cfg := range map[string]zk.Config{"/zookeeper/quota/a": {}, "/a": {FeedBytes: -1}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, m, s := single(t, cfg)
			stream := openStream(t, m, path, "")
			stream.wants("sync")
			before := stream.id
			commit(t, ctx, s, opPut(path, ""))
			stream.wants("created " + path)
			openStream(t, m, path, before).wants("resync")
		})
	}
}

func TestPollMissesNoChange(t *testing.T) {
	type answer struct {
		eventJSON
		Rest []eventJSON
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, m, s := single(t, zk.Config{})
		h := &Handler{Member: m, Auth: Local(Read)}
		commit(t, ctx, s, opPut("/config", "old"))
		cursor := ask(h, "GET", "/api/v1/znodes/config", "").Header.Get("Zk-Zxid")
		commit(t, ctx, s, zk.OpSet("/config", []byte("new"), 0), opPut("/config/a", "\xff"))
		commit(t, ctx, s, zk.OpDelete("/config/a", 0))
		commit(t, ctx, s, opPut("/other", ""))

		r := ask(h, "GET", "/api/v1/watch/config?wait=0s&data", "", "Last-Event-ID", cursor).wants(t, 200, "")
		if a := as[answer](t, r); a.Type != "changed" || *a.Data != "new" || a.Stat.Version != 1 || !a.More ||
			len(a.Rest) != 1 || *a.Rest[0].Data != "/w==" || a.Rest[0].More {
			t.Errorf("got %s, want one further event, the last, with data in base64", r.body)
		}
		r = ask(h, "GET", "/api/v1/watch/config?wait=0s&after="+r.Header.Get("Zk-Zxid"), "").wants(t, 200, "")
		if a := as[answer](t, r); a.Type != "deleted" || a.Data != nil || a.Rest != nil {
			t.Errorf("got %s, want a single deletion without data", r.body)
		}
		r = ask(h, "GET", "/api/v1/watch/config?wait=1s&after="+r.Header.Get("Zk-Zxid"), "").wants(t, 204, "")
		if got := r.Header.Get("Zk-Zxid"); got != m.Applied().String() {
			t.Errorf("the cursor is %s, and the member at %v, want the same", got, m.Applied())
		}
		if a := as[answer](t, ask(h, "GET", "/api/v1/watch/config?wait=1s&after=0x1", "")); a.Type != "resync" {
			t.Errorf("for an old cursor: %+v, want a resync", a)
		}
		for _, bad := range []string{"", "-1", "soon"} {
			ask(h, "GET", "/api/v1/watch/config?wait=1s&after="+bad, "").wants(t, 400, "BadRequest")
		}
	})
}

// Changes arrive as server-sent events. A long poll gets only the next one.
func TestWatchStreamsAndPolls(t *testing.T) {
	ctx, m, s := single(t, zk.Config{})
	server := httptest.NewServer(&Handler{Member: m, Auth: Local(Read)})
	defer server.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, "GET", server.URL+"/api/v1/watch/", nil)
	must(t, err)
	stream, err := http.DefaultClient.Do(r)
	must(t, err)
	defer stream.Body.Close()
	lines := bufio.NewScanner(stream.Body)
	event := func() string {
		text := ""
		for lines.Scan() && lines.Text() != "" {
			text += lines.Text() + "\n"
		}
		return text
	}
	if got := event(); !strings.HasPrefix(got, "event: sync\nid: 0x") || stream.Header.Get("Content-Type") != "text/event-stream" {
		t.Errorf("got %q, want an event stream that begins with sync", got)
	}
	z, err := s.Create(ctx, "/a\"b", nil, zk.Persistent)
	must(t, err)
	want := "event: created\nid: " + z.Stat.Czxid.String() + "\ndata: {\"type\":\"created\",\"path\":\"/a\\\"b\",\"zxid\":\"" + z.Stat.Czxid.String() + "\"}\n"
	if got := event(); got != want {
		t.Errorf("%q, want %q", got, want)
	}
	h := &Handler{Member: m, Auth: Local(Read)}
	ask(h, "GET", "/api/v1/watch/x?wait=1ms", "").wants(t, 204, "")
	polled := make(chan reply)
	go func() { polled <- ask(h, "GET", "/api/v1/watch/x?wait=1m&mode=node", "") }()
	for {
		_, err := s.Create(ctx, "/x", nil, zk.Persistent)
		must(t, err)
		select {
		case r := <-polled:
			if ev := as[eventJSON](t, r.wants(t, 200, "")); ev.Path != "/x" {
				t.Errorf("got %+v, want an event of /x", ev)
			}
			return
		case <-time.After(time.Millisecond):
			must(t, s.Delete(ctx, "/x", zk.AnyVersion))
		}
	}
}
