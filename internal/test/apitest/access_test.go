// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
)

// visitor is a session whose access is tested.
type visitor struct {
	*zk.Session
	auth []zk.Auth

	mu    sync.Mutex
	heard []zk.Event // from the watches of its listener
}

// took returns the listener's events for a path, and forgets all events.
func (v *visitor) took(path string) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	about := func(ev zk.Event) bool { return ev.Path == path }
	defer func() { v.heard = nil }()
	return seen(slices.ContainsFunc(v.heard, about))
}

// seen maps both ways of withholding something, an error and silence, to one
// error.
func seen(ok bool) error {
	if !ok {
		return zk.ErrNoAuth
	}
	return nil
}

// accessPath is an API call that reads or changes something about a znode.
type accessPath struct {
	needs zk.Perm // any of them, on the znode that has the ACL
	free  string  // why it needs none
	try   func(v *visitor, p string) error
}

// Calls that check no permission, or expose nothing that an ACL could protect.
const (
	// A program that has a Member is trusted: it names identities that are not
	// checked (SECURITY.md).
	trusted = `Member.AddMember Member.Addr Member.Applied Member.Backup Member.CheckZxid Member.Close Member.ClusterID Member.Compact Member.Digest
		Member.Digests Member.Done Member.Ephemerals Member.Err Member.FailReadiness Member.Health Member.ID Member.Joined Member.KillSession Member.Leader Member.Leave Member.Listed Member.Live Member.Members Member.OfferClientAddr
		Member.SetMember Member.Ready Member.RecoverQuorum Member.RemoveMember Member.Restore Member.Role Member.RoleInfo Member.Roles Member.SessionTimeouts Member.Sessions
		Member.SetClientAddr Member.Shutdown Member.SlowMembers Member.Stats Member.TransferLeadership Member.View Member.WaitZxid Member.Warnings Member.Watches
		Member.Lag Member.MaxValueSize Member.LogWriteHistogram Member.WriteHistogram Member.WriteTimes Member.ServeSession Member.AwaitClients`

	// These describe the session itself. Its ephemerals are its own.
	itself = `Session.Close Session.ClusterID Session.Context Session.Deadline Session.Done Session.Err Session.FullPath Session.ID Session.LastZxid Session.Listener
		Session.MaxEphemerals Session.Member Session.Now Session.Session Session.State Session.States Session.Sync Session.TimeAhead Session.Timeout View.Zxid Watch.Close Watch.Err
		Watch.From Listener.Audit Listener.Detach Listener.Ended Listener.Ephemerals Listener.Identities Listener.Password
		Listener.Renew Listener.Touch Listener.Upgrade Remote.Close Remote.NewSession Remote.Session Session.Logger
		Session.AwaitTurn Session.Stale Remote.Status Feed.All Feed.Close Feed.Err Feed.From Feed.Updates`
)

// accessPaths returns every API call by which a session reaches a znode, each
// under the name of what it calls. owner may do everything. The znode is
// sequential, and has one child, and older and younger siblings.
func accessPaths(t *testing.T, ctx context.Context, m *zk.Member, owner *zk.Session) map[string]accessPath {
	change := func(p string) {
		t.Helper()
		_, err := owner.Set(ctx, p, []byte("changed"), zk.AnyVersion)
		must(t, err)
	}
	do := func(op func(p string) zk.Op) func(*visitor, string) error {
		return func(v *visitor, p string) error { _, err := v.Do(ctx, op(p)); return err }
	}
	view := func(fn func(v *zk.View, p string) error) func(*visitor, string) error {
		return func(v *visitor, p string) error {
			return v.View(ctx, func(view *zk.View) error { return fn(view, p) })
		}
	}
	opens := func(open func(zk.SessionConfig) (*zk.Session, error)) func(*visitor, string) error {
		return func(v *visitor, p string) error {
			s, err := open(zk.SessionConfig{Auth: v.auth})
			must(t, err)
			defer s.Close()
			_, _, err = s.Get(ctx, p)
			return err
		}
	}
	// tells watches a path, changes the znode, and waits for the event, which
	// is delivered before the write is acknowledged (WT-21).
	tells := func(kind zk.WatchKind, at func(p string) string) func(*visitor, string) error {
		return func(v *visitor, p string) error {
			w, err := v.Watch(ctx, at(p), kind)
			must(t, err)
			defer w.Close()
			change(p)
			if kind == zk.WatchChildSet {
				must(t, owner.Delete(ctx, rig.Create(t, ctx, owner, p+"/more", zk.Persistent).Path, zk.AnyVersion))
			}
			return seen(len(w.Events()) > 0)
		}
	}
	itself := func(p string) string { return p }
	sibling := func(p string) string { return rig.Create(t, ctx, owner, path.Dir(p)+"/n-", zk.Sequential).Path }
	stat := func(p string) zk.Stat {
		t.Helper()
		st, _, err := owner.Exists(ctx, p)
		must(t, err)
		return st
	}
	run := func(op func(p string) zk.Op) func(*visitor, string) error {
		return func(v *visitor, p string) error {
			acl, _, err := owner.GetACL(ctx, p)
			must(t, err)
			rig.CreateWithACL(t, ctx, owner, p+"/entries", acl...) // A run checks this list, and not that of p.
			_, err = v.Do(ctx, op(p))
			must(t, owner.DeleteTree(ctx, p+"/entries"))
			return err
		}
	}
	// queued reads a queue with one job, in which one znode has the ACL of p.
	const job = "/entries/entry-100-=;t,=-0000000000"
	queued := func(guarded string, read func(*visitor) (bool, error)) func(*visitor, string) error {
		return func(v *visitor, p string) error {
			acl, _, err := owner.GetACL(ctx, p)
			must(t, err)
			rig.DoAll(t, ctx, owner, zk.OpCreate("/queue"+job, nil, zk.Parents), zk.OpSetACL("/queue"+guarded, acl, zk.AnyVersion))
			found, err := read(v)
			must(t, owner.DeleteTree(ctx, "/queue"))
			if err != nil {
				return err
			}
			return seen(found)
		}
	}
	tenantJob := func(v *visitor) (bool, error) {
		for _, err := range v.TenantJobs(ctx, "/queue", "t", "") {
			return true, err
		}
		return false, nil
	}
	tenantNames := func(v *visitor) (bool, error) {
		page, err := v.QueueTenants(ctx, "/queue", zk.TenantQuery{Max: 1})
		return len(page) > 0, err
	}
	waitingJob := func(v *visitor) (bool, error) {
		front, err := v.QueueFront(ctx, "/queue")
		return !front.WaitingSince.IsZero(), err
	}
	return map[string]accessPath{
		// Its data, Stat and existence.
		"Session.Get":       {needs: zk.PermRead, try: func(v *visitor, p string) error { _, _, err := v.Get(ctx, p); return err }},
		"Session.GetString": {needs: zk.PermRead, try: func(v *visitor, p string) error { _, _, err := v.GetString(ctx, p); return err }},
		"Session.GetW":      {needs: zk.PermRead, try: func(v *visitor, p string) error { _, _, _, err := v.GetW(ctx, p); return err }},
		"Session.Exists":    {needs: zk.PermRead, try: func(v *visitor, p string) error { _, _, err := v.Exists(ctx, p); return err }},
		"Session.ExistsW":   {needs: zk.PermRead, try: func(v *visitor, p string) error { _, _, _, err := v.ExistsW(ctx, p); return err }},
		"Session.Sub":       {needs: zk.PermRead, try: func(v *visitor, p string) error { _, _, err := v.Sub(p).Get(ctx, "/"); return err }},
		"Session.Guarded": {needs: zk.PermWrite, try: func(v *visitor, p string) error {
			_, err := v.Guarded(nil).Set(ctx, p, nil, zk.AnyVersion)
			return err
		}},
		"Session.WithParentACL": {needs: zk.PermWrite, try: func(v *visitor, p string) error {
			_, err := v.WithParentACL().Set(ctx, p, nil, zk.AnyVersion)
			return err
		}},
		"Session.WithACL": {needs: zk.PermWrite, try: func(v *visitor, p string) error {
			_, err := v.WithACL(zk.OpenACL()...).Set(ctx, p, nil, zk.AnyVersion)
			return err
		}},
		"Session.Unguarded": {needs: zk.PermWrite, try: func(v *visitor, p string) error {
			_, err := v.Unguarded().Set(ctx, p, nil, zk.AnyVersion)
			return err
		}},
		"Session.WatchFunc": {needs: zk.PermRead, try: func(v *visitor, p string) error {
			some, cancel := context.WithCancel(ctx)
			defer cancel()
			heard := false
			must(t, v.WatchFunc(some, p, zk.WatchNode, func(ev zk.Event) { heard = heard || ev.Path == p }))
			change(p)
			return seen(heard)
		}},
		"Session.WatchValue": {needs: zk.PermRead, try: func(v *visitor, p string) error {
			for _, err := range v.WatchValue(ctx, p) {
				return err
			}
			return nil
		}},
		"Session.Feed": {needs: zk.PermRead, try: func(v *visitor, p string) error {
			f, err := v.Feed(ctx, path.Dir(p), zk.FeedOptions{})
			must(t, err)
			defer f.Close()
			change(p)
			change(path.Dir(p)) // which everybody may read
			return seen((<-f.Updates()).Changes[0].Path == p)
		}},
		"Session.Feed with a snapshot": {needs: zk.PermRead, try: func(v *visitor, p string) error {
			f, err := v.Feed(ctx, path.Dir(p), zk.FeedOptions{Snapshot: true})
			must(t, err)
			defer f.Close()
			return seen(slices.ContainsFunc((<-f.Updates()).Changes, func(c zk.Change) bool { return strings.HasPrefix(c.Path, p) }))
		}},
		"Session.ContextWhile": {needs: zk.PermRead, try: func(v *visitor, p string) error {
			_, cancel, err := v.ContextWhile(ctx, p, zk.Token(stat(p).Czxid))
			if err == nil {
				cancel()
			}
			return err
		}},
		"Session.Walk": {needs: zk.PermRead, try: func(v *visitor, p string) error {
			found := false
			for z, err := range v.Walk(ctx, path.Dir(p)) {
				must(t, err)
				found = found || strings.HasPrefix(z.Path, p)
			}
			return seen(found)
		}},
		"Session.Sequential its siblings": {needs: zk.PermRead, try: func(v *visitor, p string) error {
			found := false
			for z, err := range v.Sequential(ctx, path.Dir(p)) {
				must(t, err)
				found = found || z.Path == p
			}
			return seen(found)
		}},
		"Session.Preceding a sibling": {needs: zk.PermRead, try: func(v *visitor, p string) error {
			z, ok, err := v.Preceding(ctx, sibling(p), func(name string) bool { return name == path.Base(p) })
			must(t, err)
			if !ok || z.Path != p { // its name is protected by its parent's ACL
				t.Errorf("got %+v, %v, want the znode %v", z, ok, p)
			}
			return seen(z.Stat.Czxid != 0 || z.Data != "")
		}},
		"Listener.Read":    {needs: zk.PermRead, try: func(v *visitor, p string) error { _, _, _, err := v.Listener().Read(ctx, p, false); return err }},
		"Listener.Stat":    {needs: zk.PermRead, try: func(v *visitor, p string) error { _, _, _, err := v.Listener().Stat(ctx, p, false); return err }},
		"Listener.Allowed": {needs: zk.PermRead, try: func(v *visitor, p string) error { return v.Listener().Allowed(ctx, p, zk.PermRead) }},
		"Listener.MultiRead": {needs: zk.PermRead, try: func(v *visitor, p string) error {
			got, _, err := v.Listener().MultiRead(ctx, zk.ReadRequest{Path: p}, zk.ReadRequest{Path: p, Children: true})
			must(t, err)
			if got[0].Code != got[1].Code || (got[0].Code == 0) != (len(got[0].Data) > 0 && len(got[1].Names) > 0 && got[1].Stat.Czxid > 0) {
				t.Errorf("got %+v, want both reads to succeed with their contents, or to fail alike", got)
			}
			if got[0].Code == 0 {
				return nil
			}
			return got[0].Code
		}},
		"OpCheck":         {needs: zk.PermRead, try: do(func(p string) zk.Op { return zk.OpCheck(p, zk.AnyVersion) })},
		"OpCheckCreated":  {needs: zk.PermRead, try: do(func(p string) zk.Op { return zk.OpCheckCreated(p, zk.Token(stat(p).Czxid)) })},
		"OpCheckChildren": {needs: zk.PermRead, try: do(func(p string) zk.Op { return zk.OpCheckChildren(p, zk.Equal, 1) })},
		"OpCheckAbsent": {needs: zk.PermRead, try: func(v *visitor, p string) error {
			if _, err := v.Do(ctx, zk.OpCheckAbsent(p)); !errors.Is(err, zk.ErrGuard) { // a reader learns that it exists
				return err
			}
			return nil
		}},
		"OpAdvanceSequence": {needs: zk.PermCreate, try: do(func(p string) zk.Op { return zk.OpAdvanceSequence(p, 1) })},
		"OpClaim": {needs: zk.PermCreate, try: func(v *visitor, p string) error { // for a waiter; internal/state tests the rest
			if _, err := v.Do(ctx, zk.OpClaim(p, nil)); err != nil {
				return err
			}
			return owner.DeleteTree(ctx, p+"/waiting")
		}},
		"OpClaimRun":            {needs: zk.PermRead, try: run(func(p string) zk.Op { return zk.OpClaimRun(p, nil, 1, 0) })},
		"OpClaimRunWithRetries": {needs: zk.PermRead, try: run(func(p string) zk.Op { return zk.OpClaimRunWithRetries(p, nil, 1, 0, 1) })},

		// The names and the number of its descendants.
		"Session.Children":         {needs: zk.PermRead, try: func(v *visitor, p string) error { _, _, err := v.Children(ctx, p); return err }},
		"Session.ChildrenSeq":      {needs: zk.PermRead, try: func(v *visitor, p string) error { return rig.LastError(v.ChildrenSeq(ctx, p, "")) }},
		"Session.ChildrenW":        {needs: zk.PermRead, try: func(v *visitor, p string) error { _, _, _, err := v.ChildrenW(ctx, p); return err }},
		"Session.Sequential":       {needs: zk.PermRead, try: func(v *visitor, p string) error { return rig.LastError(v.Sequential(ctx, p)) }},
		"Session.SequentialAfter":  {needs: zk.PermRead, try: func(v *visitor, p string) error { return rig.LastError(v.SequentialAfter(ctx, p, "")) }},
		"Session.TenantJobs":       {needs: zk.PermRead, try: queued("/entries", tenantJob)},
		"Session.TenantJobs a job": {needs: zk.PermRead, try: queued(job, tenantJob)},
		"Session.QueueFront":       {needs: zk.PermRead, try: queued("/entries", waitingJob)},
		"Session.QueueFront a job": {needs: zk.PermRead, try: queued(job, waitingJob)},
		"Session.QueueTenants":     {needs: zk.PermRead, try: queued("/entries", tenantNames)},
		"Listener.List":            {needs: zk.PermRead, try: func(v *visitor, p string) error { _, _, _, err := v.Listener().List(ctx, p, false); return err }},
		"Listener.Descendants":     {needs: zk.PermRead, try: func(v *visitor, p string) error { _, _, err := v.Listener().Descendants(ctx, p); return err }},
		"Session.Preceding one": {needs: zk.PermRead, try: func(v *visitor, p string) error {
			_, _, err := v.Preceding(ctx, p+"/x", func(string) bool { return true })
			return err
		}},
		"Session.WatchChildren": {needs: zk.PermRead, try: func(v *visitor, p string) error {
			for _, err := range v.WatchChildren(ctx, p) {
				return err
			}
			return nil
		}},

		// All of that in a View.
		"Session.View":  {needs: zk.PermRead, try: view(func(v *zk.View, p string) error { _, err := v.Get(p); return err })},
		"View.Get":      {needs: zk.PermRead, try: view(func(v *zk.View, p string) error { _, err := v.Get(p); return err })},
		"View.Children": {needs: zk.PermRead, try: view(func(v *zk.View, p string) error { return rig.LastError(v.Children(p)) })},
		"View.Prev":     {needs: zk.PermRead, try: view(func(v *zk.View, p string) error { _, _, err := v.Prev(p, "z"); return err })},
		"View.Walk":     {needs: zk.PermRead, try: view(func(v *zk.View, p string) error { return rig.LastError(v.Walk(p)) })},

		// Its ACL.
		"Session.GetACL": {needs: zk.PermRead | zk.PermAdmin, try: func(v *visitor, p string) error { _, _, err := v.GetACL(ctx, p); return err }},
		"Listener.ACL":   {needs: zk.PermRead | zk.PermAdmin, try: func(v *visitor, p string) error { _, _, _, err := v.Listener().ACL(ctx, p); return err }},

		// Its events (DM-115).
		"Watch.Events":                {needs: zk.PermRead, try: tells(zk.WatchNode, itself)},
		"Session.Watch its subtree":   {needs: zk.PermRead, try: tells(zk.WatchSubtree, itself)},
		"Session.Watch from above":    {needs: zk.PermRead, try: tells(zk.WatchSubtree, path.Dir)},
		"Session.Watch its children":  {needs: zk.PermRead, try: tells(zk.WatchChildSet, itself)},
		"Listener.AddWatch":           {needs: zk.PermRead, try: func(v *visitor, p string) error { return listens(t, v, p, false, change) }},
		"Listener.AddWatch recursive": {needs: zk.PermRead, try: func(v *visitor, p string) error { return listens(t, v, p, true, change) }},
		"Watch.All": {needs: zk.PermRead, try: func(v *visitor, p string) error {
			some, cancel := context.WithCancel(ctx)
			w, err := v.Watch(some, p, zk.WatchNode)
			must(t, err)
			change(p)
			cancel()
			for ev := range w.All() {
				return seen(ev.Path == p)
			}
			return zk.ErrNoAuth
		}},
		"Listener.SetWatches": {free: "as in ZooKeeper it tells a client that reconnects what it has missed (WT-33)", try: func(v *visitor, p string) error {
			must(t, v.Listener().SetWatches(0, zk.WatchSet{Data: []string{p}}))
			return v.took(p)
		}},
		"Listener.CheckWatches":  {free: "as in ZooKeeper a watch is used up by what it may not tell (WT-24)", try: func(v *visitor, p string) error { return usedUp(t, v, p, change, v.Listener().CheckWatches) }},
		"Listener.RemoveWatches": {free: "as CheckWatches", try: func(v *visitor, p string) error { return usedUp(t, v, p, change, v.Listener().RemoveWatches) }},

		// Changes.
		"Session.Set": {needs: zk.PermWrite, try: func(v *visitor, p string) error { _, err := v.Set(ctx, p, []byte("x"), zk.AnyVersion); return err }},
		"Session.Txn": {needs: zk.PermWrite, try: func(v *visitor, p string) error {
			_, err := v.Txn(ctx, rig.OpSet("/d"), zk.OpSet(p, []byte("x"), zk.AnyVersion))
			return err
		}},
		"Session.TxnLate": {needs: zk.PermWrite, try: func(v *visitor, p string) error {
			_, err := v.TxnLate(ctx, func([]zk.Result, error) {}, zk.OpSet(p, []byte("x"), zk.AnyVersion))
			return err
		}},
		"Listener.Go": {needs: zk.PermWrite, try: func(v *visitor, p string) error {
			return (<-v.Listener().Go(ctx, nil, zk.OpSet(p, []byte("x"), zk.AnyVersion)).Done).Error
		}},
		"Session.Do": {needs: zk.PermWrite, try: do(func(p string) zk.Op { return zk.OpSet(p, []byte("x"), zk.AnyVersion) })},
		"OpSet":      {needs: zk.PermWrite, try: do(func(p string) zk.Op { return zk.OpSet(p, []byte("x"), zk.AnyVersion) })},
		"Session.Create": {needs: zk.PermCreate, try: func(v *visitor, p string) error {
			return createAndDelete(t, ctx, owner, v.Create, p+"/n-", zk.Sequential)
		}},
		"OpCreate": {needs: zk.PermCreate, try: func(v *visitor, p string) error {
			return createAndDelete(t, ctx, owner, v.Create, p+"/a/b", zk.Parents)
		}},
		"OpDelete": {needs: zk.PermDelete, try: func(v *visitor, p string) error {
			rig.Create(t, ctx, owner, p+"/gone", zk.Persistent)
			_, err := v.Do(ctx, rig.OpDelete(p+"/gone"))
			return deleteOutcome(t, owner.Delete(ctx, p+"/gone", zk.AnyVersion), err)
		}},
		"Session.Delete": {needs: zk.PermDelete, try: func(v *visitor, p string) error {
			rig.Create(t, ctx, owner, p+"/gone", zk.Persistent)
			err := v.Delete(ctx, p+"/gone", zk.AnyVersion)
			return deleteOutcome(t, owner.Delete(ctx, p+"/gone", zk.AnyVersion), err)
		}},
		"Session.DeleteTree": {needs: zk.PermDelete, try: func(v *visitor, p string) error {
			rig.Create(t, ctx, owner, p+"/gone/below", zk.Parents)
			err := v.DeleteTree(ctx, p+"/gone")
			return deleteOutcome(t, owner.DeleteTree(ctx, p+"/gone"), err)
		}},
		"Session.DeleteTree from above": {needs: zk.PermDelete, try: func(v *visitor, p string) error {
			acl, _, err := owner.GetACL(ctx, p)
			must(t, err)
			rig.Create(t, ctx, owner, "/above", zk.Persistent)
			rig.CreateWithACL(t, ctx, owner, "/above/it", acl...)
			rig.Create(t, ctx, owner, "/above/it/below", zk.Persistent)
			err = v.DeleteTree(ctx, "/above")
			return deleteOutcome(t, owner.DeleteTree(ctx, "/above"), err)
		}},
		"OpSetACL": {needs: zk.PermAdmin, try: func(v *visitor, p string) error {
			acl, _, err := owner.GetACL(ctx, p)
			must(t, err)
			_, err = v.Do(ctx, zk.OpSetACL(p, acl, zk.AnyVersion))
			return err
		}},
		"Session.SetACL": {needs: zk.PermAdmin, try: func(v *visitor, p string) error {
			acl, _, err := owner.GetACL(ctx, p)
			must(t, err)
			_, err = v.SetACL(ctx, p, acl, zk.AnyVersion)
			return err
		}},

		// Its quota and usage (DM-79).
		"OpCreate its usage": {needs: zk.PermAdmin, try: func(v *visitor, p string) error {
			return createAndDelete(t, ctx, owner, v.Create, "/zookeeper/quota"+p+"/zookeeper_stats", zk.Parents)
		}},
		"OpCreate its limits": {needs: zk.PermAdmin, try: func(v *visitor, p string) error {
			return createAndDelete(t, ctx, owner, v.Create, "/zookeeper/quota"+p+"/zookeeper_limits", zk.Parents)
		}},

		// Ways to get a session: it has only the identities that it proves.
		"Member.NewSession":   {needs: zk.PermRead, try: opens(func(cfg zk.SessionConfig) (*zk.Session, error) { return m.NewSession(ctx, cfg) })},
		"Member.LocalSession": {needs: zk.PermRead, try: opens(m.LocalSession)},
		"Member.LocalSession writes": {needs: zk.PermWrite, try: func(v *visitor, p string) error {
			s, err := m.LocalSession(zk.SessionConfig{Auth: v.auth})
			must(t, err)
			defer s.Close()
			_, err = s.Set(ctx, p, nil, zk.AnyVersion)
			return err
		}},
		"Member.ReadOnlySession": {needs: zk.PermRead, try: opens(m.ReadOnlySession)},
		"Member.Attach": {needs: zk.PermRead, try: opens(func(cfg zk.SessionConfig) (*zk.Session, error) {
			s, err := m.NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{rig.Auth("super", "")}})
			must(t, err)
			return m.Attach(ctx, s.ID(), s.Listener().Password(), cfg) // DM-112
		})},
		"Member.AttachLocal": {needs: zk.PermRead, try: opens(func(cfg zk.SessionConfig) (*zk.Session, error) {
			s, err := m.LocalSession(zk.SessionConfig{Auth: []zk.Auth{rig.Auth("super", "")}})
			must(t, err)
			return m.AttachLocal(s.ID(), s.Listener().Password(), cfg)
		})},
		"Listener.AddAuth": {needs: zk.PermRead, try: opens(func(cfg zk.SessionConfig) (*zk.Session, error) {
			s := rig.Session(t, ctx, m)
			return s, s.Listener().AddAuth(ctx, cfg.Auth...)
		})},
	}
}

// createAndDelete creates a znode and deletes it again.
func createAndDelete(t *testing.T, ctx context.Context, owner *zk.Session, create func(context.Context, string, []byte, zk.CreateMode) (zk.Znode, error), p string, mode zk.CreateMode) error {
	z, err := create(ctx, p, nil, mode)
	if err == nil {
		must(t, owner.Delete(ctx, z.Path, zk.AnyVersion))
		if mode == zk.Parents {
			must(t, owner.Delete(ctx, path.Dir(z.Path), zk.AnyVersion))
		}
	}
	return err
}

// deleteOutcome returns the outcome of an attempt to delete a znode that the
// owner has deleted since. The znode still existed exactly if the attempt was
// refused.
func deleteOutcome(t *testing.T, owner, err error) error {
	t.Helper()
	if (owner == nil) != (err != nil) {
		t.Errorf("refused with %v, and then the owner with %v; want exactly one of the two refused", err, owner)
	}
	return err
}

func listens(t *testing.T, v *visitor, p string, recursive bool, change func(string)) error {
	l, kind := v.Listener(), zk.WatchTypePersistent
	if recursive {
		kind = zk.WatchTypePersistentRecursive
	}
	must(t, l.AddWatch(p, recursive))
	change(p)
	must(t, l.RemoveWatches(p, kind))
	return v.took(p)
}

// usedUp asks for a one-shot watch of a znode that has changed since it was
// set.
func usedUp(t *testing.T, v *visitor, p string, change func(string), ask func(string, zk.WatchType) error) error {
	must(t, v.Listener().SetWatches(v.Member().Applied(), zk.WatchSet{Data: []string{p}}))
	must(t, v.Listener().CheckWatches(p, zk.WatchTypeData))
	change(p)
	v.took(p)
	return seen(errors.Is(ask(p, zk.WatchTypeData), zk.ErrNoWatch))
}

// Every access path checks the permission that it needs. It refuses sessions
// without an identity or with a wrong one. It admits the correct one if its ACL
// entry grants the permission (DM-101, DM-102).
func TestEveryAccessPathChecksItsPermission(t *testing.T) {
	ctx, m, _ := rig.Single(t, zk.Config{})
	visit := func(list ...zk.Auth) *visitor {
		v := &visitor{auth: list}
		s, err := m.NewSession(ctx, zk.SessionConfig{Auth: list, Events: func(ev zk.Event) {
			v.mu.Lock()
			defer v.mu.Unlock()
			v.heard = append(v.heard, ev)
		}})
		must(t, err)
		v.Session = s
		return v
	}
	nobody, wrong, correct, super := visit(), visit(rig.Auth("digest", "alice:wrong"), rig.Auth("sasl", "alice")), visit(rig.Auth("digest", "alice:right")), visit(rig.Auth("super", ""))
	owner := super.Session
	all := accessPaths(t, ctx, m, owner)
	rig.Create(t, ctx, owner, "/d", zk.Persistent)
	for bit := zk.PermRead; bit <= zk.PermAdmin; bit <<= 1 {
		for _, perm := range []zk.Perm{bit, zk.PermAll &^ bit} {
			p := rig.Create(t, ctx, owner, "/d/n-", zk.Sequential).Path
			rig.Create(t, ctx, owner, p+"/x", zk.Persistent)
			_, err := owner.SetACL(ctx, p, []zk.ACL{{Perm: perm, Scheme: "digest", ID: zk.DigestID("alice:right")}}, zk.AnyVersion)
			must(t, err)
			for name, d := range all {
				for who, v := range map[string]*visitor{"nobody": nobody, "the wrong one": wrong, "the correct one": correct, "super": super} {
					_, err := owner.Set(ctx, p, []byte("secret"), zk.AnyVersion)
					must(t, err)
					err = d.try(v, p)
					if want := d.free != "" || v == super || v == correct && perm&d.needs != 0; want != (err == nil) || err != nil && !errors.Is(err, fs.ErrPermission) {
						t.Errorf("%s, where the list has %v: %s gets %v; want allowed %t, or else fs.ErrPermission", name, perm, who, err, want)
					}
				}
			}
		}
	}
	p := rig.Create(t, ctx, owner, "/d/n-", zk.Sequential).Path
	_, err := owner.SetACL(ctx, p, []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("alice:right")}}, zk.AnyVersion)
	must(t, err)
	shared, err := m.Session(ctx)
	must(t, err)
	_, _, err = shared.Get(ctx, p)
	rig.Wants(t, err, zk.ErrNoAuth) // Member.Session is shared by the whole program, and has no identity

	// Every new API call has to be classified: is it an access path?
	known := append(strings.Fields(trusted+" "+itself), "Member.Session")
	for name := range all {
		name, _, _ = strings.Cut(name, " ")
		known = append(known, name)
	}
	api, err := os.ReadFile("../house/testdata/api/zk.txt")
	must(t, err)
	listed := []string{}
	for _, f := range regexp.MustCompile(`(?m)^\s*func (?:\(\*(\w+)\) (\w+)|(Op[A-Z]\w*))\(`).FindAllStringSubmatch(string(api), -1) {
		if !slices.Contains([]string{"Error", "TxnError", "Recorder", "Role"}, f[1]) {
			listed = append(listed, f[3]+strings.TrimPrefix(f[1]+"."+f[2], "."))
		}
	}
	for _, name := range listed {
		if !slices.Contains(known, name) {
			t.Errorf("%s is not classified as an access path", name)
		}
	}
	for _, name := range known {
		if !slices.Contains(listed, name) {
			t.Errorf("%s is not in the API", name)
		}
	}
}

// A password in place of its digest makes no one a super user. The log says
// why, without the password.
func TestPlainPasswordIsNoSuperDigest(t *testing.T) {
	good := zk.DigestID("super:secret")
	for digest, want := range map[string]int{good: 0, "": 0, "super:secret": 1, good + "\n": 1} {
		var log logLines
		rig.Open(t, zk.Config{SuperDigest: digest, Logger: auditTo(&log)})
		if n := log.count("no super user"); n != want || strings.Contains(log.take(), "secret") {
			t.Errorf("%q: %d warnings, not %d", digest, n, want)
		}
	}
}
