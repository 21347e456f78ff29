// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/zktest"
)

func TestPreconditions(t *testing.T) {
	ctx, m, s := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: Local(Write)}
	const match, none = "If-Match", "If-None-Match"
	for i, row := range []struct {
		request, header, value string // for a znode at version 1, whose previous ETag is OLD and current one NEW
		status                 int
	}{
		{"PUT @", match, "NEW", 200}, {"PUT @", match, "OLD", 412}, {"PUT @", match, `"other", OLD,NEW`, 200},
		{"PUT @", match, "W/NEW", 200}, {"PUT @", match, `"a,b"`, 412}, {"PUT @", match, "*", 200},
		{"PUT @", match, "1", 200}, {"PUT @", match, `"1"`, 200}, {"PUT @", match, "0", 412},
		{"PUT @", match, `"1-CZXID"`, 200}, {"PUT @", match, `"0-CZXID"`, 412}, {"PUT @", match, `"*-CZXID"`, 200},
		{"PUT @", match, "", 400}, {"PUT @", match, `""`, 400}, {"PUT @", match, `"1`, 400}, {"PUT @", match, "x", 400},
		{"PUT @?version=0", match, "NEW", 412}, {"PUT @?version=1", match, "NEW", 200},
		{"PUT @?version=0", match, "*", 412},
		{"PUT @", none, "NEW", 412}, {"PUT @", none, "OLD", 200}, {"PUT @?create", none, "*", 412},
		{"PUT @/new?create", none, "*", 201}, {"PUT @/new?create", match, "*", 412},
		{"PUT @/new?create", match, "-1", 201}, {"PUT @/new?create", match, "0", 412},
		{"PUT @/new", match, "*", 404}, {"PUT @/new?create", match, "NEW", 412},
		{"POST @/new", match, "*", 412}, {"POST @/new", none, "*", 201},
		{"DELETE @", none, "*", 412}, {"DELETE @", match, "OLD", 412}, {"DELETE @", match, "NEW", 204},
		{"DELETE @?recursive", match, `"*-CZXID"`, 204}, {"DELETE @?recursive", match, `"*-CZXID1"`, 412},
		{"DELETE @?recursive", match, "*", 204}, {"DELETE @?recursive", none, "*", 412},
		{"GET @", none, "OLD, W/NEW", 304}, {"GET @", none, "OLD", 200}, {"GET @", none, "*", 304},
		{"GET @?raw", none, "NEW", 304}, {"GET @?raw", none, "OLD", 200}, {"GET @?raw", none, `"1-CZXID"`, 200},
		{"GET @", match, "OLD", 412}, {"GET @", match, "NEW", 200}, {"GET @?view=children", match, "NEW", 412},
		{"PUT /znodes/v1/#", match, "OLD", 412}, {"DELETE /znodes/v1/#", match, "NEW", 204},
		{"POST /api/v1/locks/#", match, "NEW", 412}, {"POST /api/v1/sessions", none, "*", 412},
	} {
		name := strconv.Itoa(i)
		at := "/api/v1/znodes/" + name
		first := ask(h, "POST", at, "old").Header.Get("ETag")
		second := ask(h, "PUT", at, "new").Header.Get("ETag")
		st, _, err := s.Exists(ctx, "/"+name)
		must(t, err)
		fill := strings.NewReplacer("@", at, "#", name, "OLD", first, "NEW", second, "CZXID", st.Czxid.String()[2:])
		method, target, _ := strings.Cut(fill.Replace(row.request), " ")
		r := ask(h, method, target, "", row.header, fill.Replace(row.value), "Content-Type", "application/octet-stream")
		if r.StatusCode != row.status {
			t.Errorf("%+v: status %d, want %d: %s", row, r.StatusCode, row.status, r.body)
		}
		after, _, _ := s.Exists(ctx, "/"+name)
		if changed := after != st; changed != (method != "GET" && row.status < 300) {
			t.Errorf("%+v: changed is %v, want %v", row, changed, !changed)
		}
	}
}

func TestETagChangesWithResponse(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: Local(Operate)}
	const at, bytes = "/api/v1/znodes/a", "application/octet-stream"
	etag := ask(h, "POST", at, "saved").Header.Get("ETag")
	raw := ask(h, "GET", at, "", "Accept", bytes, "If-None-Match", etag).wants(t, 200, "").Header.Get("ETag")
	ask(h, "POST", at+"/child", "")
	ask(h, "GET", at, "", "If-None-Match", etag).wants(t, 200, "")
	ask(h, "GET", at, "", "Accept", bytes, "If-None-Match", raw).wants(t, 304, "")

	backup := ask(h, "GET", "/api/v1/backup", "").body
	etag = ask(h, "PUT", at, "bad", "If-Match", etag).wants(t, 200, "").Header.Get("ETag")
	ask(h, "POST", "/api/v1/restore?ensemble="+m.ClusterID(), backup).wants(t, 204, "")
	ask(h, "PUT", at, "mended").wants(t, 200, "")
	ask(h, "GET", at+"?raw", "", "If-None-Match", etag).wants(t, 200, "")
	ask(h, "PUT", at, "bad, edited", "If-Match", etag).wants(t, 412, "BadVersion")
}

func TestPreconditionsApplyToACL(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: Local(Write)}
	const at, acl = "/api/v1/znodes/a", "/api/v1/znodes/a?view=acl"
	stale := ask(h, "POST", at, "0").Header.Get("ETag")
	data := ask(h, "PUT", at, "1").Header.Get("ETag")
	got := ask(h, "GET", acl, "")
	etag := got.Header.Get("ETag")
	ask(h, "GET", acl, "", "If-None-Match", etag).wants(t, 304, "")
	ask(h, "PUT", acl, got.body, "If-Match", stale).wants(t, 412, "BadVersion")
	ask(h, "PUT", acl, got.body, "If-Match", etag).wants(t, 200, "")
	ask(h, "PUT", acl, got.body, "If-Match", etag).wants(t, 412, "BadVersion")
	ask(h, "PUT", acl+"&version=1", got.body).wants(t, 200, "")
	ask(h, "PUT", acl, got.body, "If-Match", data).wants(t, 200, "")

	// A version alone needs no permission to read.
	ask(h, "PUT", acl, `{"acl":[{"scheme":"world","id":"anyone","perms":"w"}]}`).wants(t, 200, "")
	ask(h, "PUT", at, "2", "If-Match", "1").wants(t, 200, "")
}

func TestConditionalWritesLoseNoUpdate(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: Local(Write)}
	const at, writers, each = "/api/v1/znodes/n", 4, 20
	var wg sync.WaitGroup
	for range writers {
		wg.Go(func() {
			ask(h, "PUT", at+"?create", "0", "If-None-Match", "*")
			for done := 0; done < each; {
				r := ask(h, "GET", at+"?raw", "")
				n, _ := strconv.Atoi(r.body)
				r = ask(h, "PUT", at, fmt.Sprint(n+1), "If-Match", r.Header.Get("ETag"))
				if r.StatusCode != 412 {
					r.wants(t, 200, "")
					done++
				}
			}
		})
	}
	wg.Wait()
	if got := ask(h, "GET", at+"?raw", "").body; got != fmt.Sprint(writers*each) {
		t.Errorf("the counter is at %s, want %d", got, writers*each)
	}
}

// Versions turn negative after 2^31 writes, and skip -1 on their way back to 0.
func TestPreconditionsTakeWrappedVersions(t *testing.T) {
	for _, from := range []int32{math.MaxInt32 - 5, math.MaxInt32, -4} {
		ctx, m, s := single(t, zk.Config{})
		must(t, s.Close())
		var file bytes.Buffer
		past := &backup.Past{Czxid: 1, Mzxid: 2, Pzxid: 1, Version: from, Aversion: from}
		must(t, backup.WriteSnapshot(&file, []*backup.Record{{Path: "/old", Past: past}}, nil, 2, time.Now()))
		must(t, m.Restore(ctx, &file))
		h, at := &Handler{Member: m, Auth: Local(Write)}, "/api/v1/znodes/old"
		header := func(query, name string) string { return ask(h, "GET", at+query, "").Header.Get(name) }
		version := func() string { return header("?raw", "Zk-Version") }
		for range 3 {
			stale := header("", "ETag")
			ask(h, "PUT", at, "x", "If-Match", stale).wants(t, 200, "")
			ask(h, "PUT", at, "x", "If-Match", stale).wants(t, 412, "BadVersion")
			ask(h, "PUT", at, "x", "If-Match", version()).wants(t, 200, "")
			ask(h, "PUT", at+"?version="+version(), "x").wants(t, 200, "")
			ask(h, "PUT", "/znodes/v1/old?version="+version(), "x", "Content-Type", "application/octet-stream").wants(t, 200, "")
			ask(h, "POST", "/api/v1/txn", `{"ops":[{"op":"set","path":"/old","version":`+version()+`}]}`).wants(t, 200, "")
			ask(h, "PUT", at+"?view=acl", ask(h, "GET", at+"?view=acl", "").body, "If-Match", header("?view=acl", "ETag")).wants(t, 200, "")
			if got := ask(h, "PUT", at, "x", "If-None-Match", header("", "ETag")).StatusCode; got != 412 {
				t.Errorf("If-None-Match at version %s: got %d, want 412", version(), got)
			}
		}
	}
}

// A cursor or ETag from before a rollback matches nothing after it, even if the
// same writes are repeated (DM-39).
func TestRollbackInvalidatesCursorsAndETags(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		write := func(ops ...zk.Op) *Handler {
			s, err := c.Member(0).Session(ctx)
			must(t, err)
			for _, op := range ops {
				commit(t, ctx, s, op)
			}
			return &Handler{Member: c.Member(0), Auth: Local(Write)}
		}
		write(opPut("/config", "old"))
		restore, err := c.CopyDisk(0)
		must(t, err)
		set := zk.OpSet("/config", []byte("new"), 0)
		lost := ask(write(set), "GET", "/api/v1/znodes/config", "").Header
		must(t, c.Crash(0))
		must(t, restore())
		<-time.After(time.Second)
		must(t, c.Restart(ctx, 0))
		h, cursor := write(set, opPut("/config/a", "")), lost.Get("Zk-Zxid")

		r := ask(h, "GET", "/api/v1/znodes/config", "", "Zk-Min-Zxid", cursor).wants(t, 409, "OtherHistory")
		ask(h, "GET", "/api/v1/znodes/config", "", "Zk-Min-Zxid", r.Header.Get("Zk-Zxid")).wants(t, 200, "")
		if ev := as[eventJSON](t, ask(h, "GET", "/api/v1/watch/config?wait=1s&after="+cursor, "")); ev.Type != "resync" {
			t.Errorf("%+v after a lost cursor, want a resync", ev)
		}
		ask(h, "PUT", "/api/v1/znodes/config", "newer", "If-Match", lost.Get("ETag")).wants(t, 412, "BadVersion")
	})
}

func TestConditionalDeleteIncludesUnreadableZnodes(t *testing.T) {
	ctx, m, s := single(t, zk.Config{})
	hidden := zk.ACL{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("ada:secret")}
	commit(t, ctx, s, opPut("/svc/a/b", ""), opPut("/svc/a/key", "").WithACL(hidden), opPut("/svc/key", "").WithACL(hidden))
	h := &Handler{Member: m, Auth: Local(Write)}
	_, st, err := s.Get(ctx, "/svc")
	must(t, err)
	match := `"*-` + strings.TrimPrefix(st.Czxid.String(), "0x") + `"`
	ask(h, "DELETE", "/api/v1/znodes/svc?recursive", "", "If-Match", match).wants(t, 204, "")
	ask(h, "GET", "/api/v1/znodes/svc", "").wants(t, 404, "NoNode")
}
