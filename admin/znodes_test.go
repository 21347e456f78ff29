// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
)

// Data can be read back as text, as base64 and raw, under any valid znode name.
func TestZnodesRoundTripInEveryEncoding(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: Local(Write)}
	for _, row := range []struct{ path, data, text, encoding string }{
		{"/plain", "text", "text", "utf8"},
		{"/a b?c#d%20&é", "<script>\"\n", "<script>\"\n", "utf8"},
		{"/bytes", "\x00\xff", "AP8=", "base64"},
		{"/deep/er", "", "", "utf8"},
	} {
		at := "/api/v1/znodes" + (&url.URL{Path: row.path}).EscapedPath()
		made := ask(h, "POST", at+"?parents", row.data).wants(t, 201, "")
		if to := made.Header.Get("Location"); to != "./"+url.PathEscape(zkpath.Base(row.path)) {
			t.Errorf("Location: %s, want ./%s", to, url.PathEscape(zkpath.Base(row.path)))
		}
		ask(h, "POST", at, "again").wants(t, 409, "NodeExists")
		// Fully escaped, as client libraries do.
		for _, at := range []string{at, "/api/v1/znodes/" + url.QueryEscape(row.path)} {
			at = strings.ReplaceAll(at, "+", "%20")
			z := as[znodeJSON](t, ask(h, "GET", at, "").wants(t, 200, ""))
			if z.Path != row.path || *z.Data != row.text || z.Encoding != row.encoding || z.Stat.DataLength != len(row.data) {
				t.Errorf("got %+v, want %q at %s, encoded as %q", z, row.text, row.path, row.encoding)
			}
		}
		raw := ask(h, "GET", at, "", "Accept", "application/octet-stream").wants(t, 200, "")
		if raw.body != row.data || raw.Header.Get("Zk-Version") != "0" || raw.Header.Get("Content-Type") != "application/octet-stream" {
			t.Errorf("got %q, %v, want the bytes %q at version 0", raw.body, raw.Header, row.data)
		}
		if got := ask(h, "HEAD", at, "").wants(t, 200, "").Header.Get("ETag"); got == "" {
			t.Error("the response has no ETag, want one")
		}
		ask(h, "DELETE", at, "").wants(t, 204, "")
		ask(h, "GET", at, "").wants(t, 404, "NoNode")
	}
	for _, row := range []struct {
		method, at, body string
		status           int
		code             string
	}{
		{"GET", "znodes/a/../b", "", 400, "BadArguments"},
		{"GET", "znodes/a/", "", 400, "BadArguments"},
		{"GET", "znodes/?view=no", "", 400, "BadRequest"},
		{"GET", "znodes/?view=children&limit=0", "", 400, "BadRequest"},
		{"GET", "znodes/?view=children&limit=99999999999999999999", "", 400, "BadRequest"},
		{"POST", "znodes/no/parent", "", 409, "NoParent"},
		{"PUT", "znodes/nothing", "", 404, "NoNode"},
		{"PUT", "znodes/?version=x", "", 400, "BadRequest"},
		{"POST", "znodes/e?mode=ephemeral", "", 400, "BadRequest"},
		{"POST", "znodes/e?mode=ttl", "", 400, "BadRequest"},
		{"POST", "znodes/e?mode=ttl&ttl=-1s", "", 400, "BadRequest"},
		{"POST", "znodes/e", strings.Repeat("x", maxData+1), 413, "TooLarge"},
		{"POST", "znodes/e", strings.Repeat("x", 1<<20+1), 413, "TooLarge"},
		{"DELETE", "znodes/zookeeper?recursive", "", 400, "BadArguments"},
		{"POST", "txn", `{"ops":[{"op":"set","path":"/"}],"more":1}`, 400, "BadRequest"},
		{"POST", "txn", `{"ops":[]} {}`, 400, "BadRequest"},
	} {
		before := m.Applied()
		r := ask(h, row.method, "/api/v1/"+row.at, row.body)
		if row.at == "znodes/zookeeper?recursive" && r.StatusCode != 204 {
			continue // any error code
		}
		r.wants(t, row.status, row.code)
		if row.status == 400 && row.code == "BadRequest" && m.Applied() != before {
			t.Errorf("%+v has changed something", row)
		}
	}
}

// A write with If-Match is refused if the znode has changed since it was read,
// or was deleted and created again.
func TestIfMatchRefusesStaleETag(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: Local(Write)}
	const at = "/api/v1/znodes/a"
	ask(h, "PUT", at, "1").wants(t, 404, "NoNode")
	first := ask(h, "PUT", at+"?create", "1").wants(t, 201, "").Header.Get("ETag")
	if got := ask(h, "GET", at, "", "If-None-Match", first).wants(t, 304, ""); got.body != "" || got.Header.Get("ETag") != first {
		t.Errorf("got %q, %v, want no body and the ETag %s", got.body, got.Header, first)
	}
	second := ask(h, "PUT", at, "2", "If-Match", first).wants(t, 200, "").Header.Get("ETag")
	ask(h, "PUT", at, "3", "If-Match", first).wants(t, 412, "BadVersion")
	ask(h, "PUT", at+"?version=0", "3").wants(t, 412, "BadVersion")
	ask(h, "DELETE", at, "", "If-Match", first).wants(t, 412, "BadVersion")
	ask(h, "DELETE", at, "", "If-Match", second).wants(t, 204, "")
	ask(h, "PUT", at+"?create", "new").wants(t, 201, "")
	ask(h, "PUT", at, "4", "If-Match", first).wants(t, 412, "Guard") // same version, different znode
	if z := as[znodeJSON](t, ask(h, "GET", at, "")); *z.Data != "new" {
		t.Errorf("got %s, want new", *z.Data)
	}
	ask(h, "GET", at, "", "If-None-Match", first).wants(t, 200, "")
}

func TestChildrenArePaged(t *testing.T) {
	ctx, m, s := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: Local(Read)}
	var want []string
	_, err := s.Create(ctx, "/d", nil, zk.Persistent)
	must(t, err)
	for i := range 1203 {
		z, err := s.Create(ctx, "/d/n-", []byte("x"), zk.Sequential)
		must(t, err)
		want = append(want, zkpath.Base(z.Path))
		if i == 7 {
			_, err = s.SetACL(ctx, z.Path, []zk.ACL{{Perm: zk.PermAll, Scheme: "sasl", ID: "alice"}}, zk.AnyVersion)
			must(t, err)
		}
	}
	type page struct {
		Children []string
		Stats    []*statJSON
		Next     string
		Stat     statJSON
	}
	var got []string
	for after, more := "", true; more; {
		p := as[page](t, ask(h, "GET", "/api/v1/znodes/d?view=children&stat&limit=500&after="+after, "").wants(t, 200, ""))
		if p.Stat.NumChildren != len(want) || len(p.Stats) != len(p.Children) || after == "" && (p.Stats[0].DataLength != 1 || p.Stats[7] != nil) {
			t.Errorf("got %+v, want %d children in all, and a Stat for each readable one", p, len(want))
		}
		got, after, more = append(got, p.Children...), p.Next, p.Next != ""
	}
	if !slices.Equal(got, want) {
		t.Errorf("%d children, want %d", len(got), len(want))
	}
	if p := as[page](t, ask(h, "GET", "/api/v1/znodes/d?view=children&match=N-000000120", "")); len(p.Children) != 3 || p.Next != "" {
		t.Errorf("got %+v, want three children and no next page", p)
	}
	lines := 0
	for line := range strings.Lines(ask(h, "GET", "/api/v1/znodes/d?view=tree&data", "").wants(t, 200, "").body) {
		var z znodeJSON
		must(t, json.Unmarshal([]byte(line), &z))
		lines++
	}
	if lines != len(want) { // plus /d, without the hidden one
		t.Errorf("%d znodes, want %d", lines, len(want))
	}
}

// Callers can read and change only what the ACLs allow.
func TestACLsAreEnforced(t *testing.T) {
	ctx, m, s := single(t, zk.Config{})
	_, err := s.Do(ctx, zk.OpCreate("/secret", []byte("of alice"), 0).WithACL(zk.ACL{Perm: zk.PermAll, Scheme: "sasl", ID: "alice"}))
	must(t, err)
	h := &Handler{Member: m, Auth: Any(
		Password("alice", "a", Caller{Access: Write, Auth: []zk.Auth{{Scheme: "sasl", Cred: []byte("alice")}}}),
		Password("bob", "b", Caller{Access: Write, Auth: []zk.Auth{{Scheme: "sasl", Cred: []byte("bob")}}}),
	)}
	const alice, bob = "Basic YWxpY2U6YQ==", "Basic Ym9iOmI="
	for range 2 { // each caller keeps a separate session
		ask(h, "GET", "/api/v1/znodes/secret", "", "Authorization", bob).wants(t, 403, "NoAuth")
		ask(h, "GET", "/api/v1/znodes/secret", "", "Authorization", alice).wants(t, 200, "")
		ask(h, "PUT", "/api/v1/znodes/secret", "x", "Authorization", bob).wants(t, 403, "NoAuth")
		ask(h, "GET", "/api/v1/znodes/?view=tree&data", "", "Authorization", bob).wants(t, 200, "")
	}
	if r := ask(h, "GET", "/api/v1/znodes/secret", ""); r.wants(t, 401, "AuthFailed").Header.Get("WWW-Authenticate") == "" {
		t.Error("no password is asked for")
	}
	if body := ask(h, "GET", "/api/v1/znodes/?view=tree&data", "", "Authorization", bob).body; strings.Contains(body, "of alice") {
		t.Error("the tree reveals what the znode hides")
	}
	acl := ask(h, "GET", "/api/v1/znodes/secret?view=acl", "", "Authorization", alice).wants(t, 200, "").body
	if want := `{"path":"/secret","acl":[{"scheme":"sasl","id":"alice","perms":"cdrwa"}]}` + "\n"; acl != want {
		t.Errorf("got %s, want %s", acl, want)
	}
	ask(h, "PUT", "/api/v1/znodes/secret?view=acl", `{"acl":[{"scheme":"world","id":"anyone","perms":"r"}]}`, "Authorization", alice).wants(t, 200, "")
	ask(h, "PUT", "/api/v1/znodes/secret?view=acl", `{"acl":[{"scheme":"world","id":"anyone","perms":"x"}]}`, "Authorization", alice).wants(t, 400, "BadRequest")
	ask(h, "GET", "/api/v1/znodes/secret", "", "Authorization", bob).wants(t, 200, "")
}

func TestTransactionIsAtomic(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: Local(Write)}
	made := as[struct{ Results []znodeJSON }](t, ask(h, "POST", "/api/v1/txn", "\ufeff"+`{"ops":[
		{"op":"checkAbsent","path":"/a"}, {"op":"create","path":"/a/b","parents":true,"data":"AP8=","encoding":"base64"},
		{"op":"create","path":"/a/n-","sequential":true,"ttl":"1h","acl":[{"scheme":"world","id":"anyone","perms":"cdrwa"}]}, {"op":"set","path":"/a/b","data":"x","version":0}]}`).wants(t, 200, ""))
	if len(made.Results) != 4 || made.Results[2].Path != "/a/n-0000000001" || made.Results[3].Stat.Version != 1 {
		t.Errorf("got %+v, want four results, with /a/n-0000000001 and version 1", made)
	}
	r := ask(h, "POST", "/api/v1/txn", `{"ops":[{"op":"delete","path":"/a/b"},{"op":"check","path":"/a","version":9}]}`).wants(t, 412, "BadVersion")
	if p := as[problem](t, r); *p.Step != 1 {
		t.Errorf("got %s, want a failure of step 1", r.body)
	}
	ask(h, "GET", "/api/v1/znodes/a/b", "").wants(t, 200, "")
	r = ask(h, "POST", "/api/v1/txn", `{"ops":[{"op":"delete","path":"/a/b"},{"op":"move","path":"/a"}]}`).wants(t, 400, "BadRequest")
	if p := as[problem](t, r); *p.Step != 1 {
		t.Errorf("got %s, want a failure of step 1", r.body)
	}
}

// Several znodes are read from one snapshot, each subject to its ACL.
func TestMultiReadRespectsACLs(t *testing.T) {
	ctx, m, s := single(t, zk.Config{})
	_, err := s.Do(ctx, zk.OpCreate("/secret", []byte("x"), 0).WithACL(zk.ACL{Perm: zk.PermAll, Scheme: "sasl", ID: "alice"}))
	must(t, err)
	_, err = s.Create(ctx, "/bytes", []byte{0xff}, zk.Persistent)
	must(t, err)
	h := &Handler{Member: m, Auth: Local(Read)}
	r := ask(h, "POST", "/api/v1/multiread", `{"paths":["/bytes","/none","/secret","/"]}`).wants(t, 200, "")
	got := as[struct {
		Znodes []struct {
			znodeJSON
			Code string
			ZK   int
		}
	}](t, r).Znodes
	if len(got) != 4 || *got[0].Data != "/w==" || got[0].Encoding != "base64" || got[0].Stat.DataLength != 1 || got[1].Code != "NoNode" || got[1].ZK != -101 || got[1].Stat != nil ||
		got[2].Code != "NoAuth" || got[2].Data != nil || got[3].Path != "/" || got[3].Stat == nil {
		t.Errorf("got %s, want NoAuth for the third path, and a Stat for the root", r.body)
	}
	if z := r.Header.Get("Zk-Zxid"); z != m.Applied().String() {
		t.Errorf("zxid %s, want %v", z, m.Applied())
	}
	ask(h, "POST", "/api/v1/multiread", `{"paths":["no"]}`).wants(t, 400, "BadArguments")
	ask(h, "POST", "/api/v1/multiread", `{"paths":"/"}`).wants(t, 400, "BadRequest")
}

// No GET changes anything, no other method works from another site's page, and
// each route requires the access that it declares.
func TestRoutesAreGuarded(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	for _, r := range routes {
		at := "/" + strings.Replace(r.path, "*", "x", 1)
		before := m.Applied()
		if r.method == "GET" {
			for _, method := range []string{"GET", "HEAD"} {
				if strings.HasPrefix(r.path, "api/v1/watch/") {
					at += "?wait=0s"
				}
				ask(&Handler{Member: m, Auth: Local(Operate)}, method, at, "")
			}
			if m.Applied() != before {
				t.Errorf("GET %s has changed something", r.path)
			}
			continue
		}
		code := func(name string) string {
			if isGatewayPath(r.path) { // its errors have no code
				return ""
			}
			return name
		}
		ask(&Handler{Member: m, Auth: Local(Operate)}, r.method, at, "", "Sec-Fetch-Site", "cross-site").wants(t, 403, code("OtherSite"))
		ask(&Handler{Member: m, Auth: Local(Operate)}, r.method, at, "", "Origin", "https://attacker.example").wants(t, 403, code("OtherSite"))
		if r.needs > Read {
			ask(&Handler{Member: m, Auth: Local(r.needs - 1)}, r.method, at, "").wants(t, 403, code("ReadOnly"))
			ask(&Handler{Member: m, Auth: Local(Read)}, r.method, at, "").wants(t, 403, code("ReadOnly"))
		}
		ask(&Handler{Member: m, Auth: Local(Read)}, r.method, at, "", "From", "10.0.0.7:1").wants(t, 403, code("NoAuth"))
		if m.Applied() != before {
			t.Errorf("%s %s was refused and has changed something", r.method, r.path)
		}
	}
}
