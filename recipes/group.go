// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// Group provides group membership: each process joins with an ID and some data,
// and any process can list and watch the group's members.
//
//	group := recipes.NewGroup(m, "/app/workers")
//	me, err := group.Join(ctx, "worker-7", []byte("10.0.0.7:8080"))
//	if err != nil {
//		return err
//	}
//	defer me.Close() // leaves the group
//	members, err := group.Members(ctx)
//
// A group member that has crashed stays listed until its session times out. If
// it comes back, others may see it leave and join again. A list of the group's
// members may be stale, because the ensemble member that serves the read may be
// behind the others.
//
// # Cost
//
// Joining the group, changing a member's data and leaving cost one write each,
// as for a [Presence]. [Group.Members] makes only local reads. A call of Watch,
// Changes or Settled uses one local watch and one goroutine while it runs, and
// makes one local read for each change.
//
// # Sharing a group with Curator or kazoo
//
// PATH is a container with one ephemeral child for each member. Children that
// are not ephemeral do not count as members. The Layout field selects how a
// member's znode is named:
//
//   - With the default layout, [Curator], the znode is PATH/ID and holds the
//     member's data, as in Curator's GroupMember.
//   - With the layout [Kazoo], it is PATH/HEX__party__ and holds the member's
//     ID, as in kazoo's Party. HEX is a random hexadecimal string.
//   - With the layout [Shallow], it is PATH/HEX-ID, as in kazoo's ShallowParty.
//
// The Layout field also decides which members a Group can see. If Layout is
// Curator, the Group lists all members, whichever layout they joined with. If
// Layout is Kazoo or Shallow, it lists only the members that joined with Kazoo
// or Shallow.
type Group struct {
	_ noCopy

	Session zk.SessionSource
	Path    string
	Layout  Layout // Curator (the default), Kazoo or Shallow

	settling atomic.Pointer[quietTime] // lets Settled resume the quiet time of a call that did not succeed
}

// quietTime records the time since which no child of a group's znode has been
// created or deleted, as far as is known. pzxid is the znode's Stat.Pzxid,
// which changes whenever a child is created or deleted.
type quietTime struct {
	pzxid zk.Zxid
	since time.Time
}

// NewGroup returns a Group at the given path. It does not join the group.
func NewGroup(src zk.SessionSource, path string) *Group { return &Group{Session: src, Path: path} }

// Member describes a member of a [Group] at one moment. It is a copy, and is
// not updated afterwards.
type Member struct {
	ID    string   // the ID that was passed to Join; in kazoo's layouts, several members may share an ID
	Data  []byte   // the data that the member joined with, or has set since
	Token zk.Token // identifies the member's znode, so it changes if the member leaves and rejoins
}

const (
	partyMark = "__party__" // the suffix of the names in kazoo's Party
	hexDigits = 32
)

func (g *Group) layout() Layout { return cmp.Or(g.Layout, Curator) }

// name returns the name and the data of a new member's znode.
func (g *Group) name(id string, data []byte) (string, []byte, error) {
	name := id
	switch g.layout() {
	case Curator:
	case Kazoo:
		if len(data) > 0 {
			return "", nil, fault.BadArgument("join", g.Path, "in kazoo's layout the data is the id")
		}
		name, data = strings.ReplaceAll(contend.NewUUID(), "-", "")+partyMark, []byte(id)
	case Shallow:
		name = strings.ReplaceAll(contend.NewUUID(), "-", "") + "-" + id
		if data == nil {
			data = []byte(id)
		}
	default:
		return "", nil, fault.BadArgument("join", g.Path, "unsupported group layout "+g.layout().String())
	}
	if got, ok := g.id(name, string(data)); !ok || got != id || id == "" || strings.Contains(name, "/") {
		return "", nil, fault.BadArgument("join", g.Path, "invalid member id for layout "+g.layout().String())
	}
	return name, data, zk.ValidPath(zkpath.Join(g.Path, name))
}

// id extracts a member's ID from the name and the data of its znode. ok is
// false if the group's layout does not accept that name.
func (g *Group) id(name, data string) (id string, ok bool) {
	if len(name) > hexDigits && layout.IsHex(name[:hexDigits], hexDigits) {
		short, rest := name[:hexDigits], name[hexDigits:]
		if rest == partyMark {
			return cmp.Or(data, short), true
		}
		if rest, ok := strings.CutPrefix(rest, "-"); ok {
			return cmp.Or(rest, short), true
		}
	}
	return name, g.layout() == Curator
}

// member converts a child of the group's znode into a Member. ok is false if
// the child is not a member. For a given znode, ok never changes during the
// znode's life.
func (g *Group) member(z zk.Znode) (m Member, ok bool) {
	id, ok := g.id(zkpath.Base(z.Path), z.Data)
	if !ok || z.Stat.EphemeralOwner == 0 {
		return m, false
	}
	return Member{ID: id, Data: []byte(z.Data), Token: zk.Token(z.Stat.Czxid)}, true
}

// members returns the members among the given children of the group's znode,
// sorted by ID.
func (g *Group) members(list []zk.Znode) (all []Member) {
	for _, z := range list {
		if m, ok := g.member(z); ok {
			all = append(all, m)
		}
	}
	slices.SortFunc(all, func(a, b Member) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Token, b.Token))
	})
	return all
}

// Join adds this process to the group under the given ID, and blocks until it
// is a member. It remains a member until you stop the returned [Presence].
//
// Another session may already have joined with the same ID. With the default
// Layout, [Curator], Join then waits until that session's znode is deleted.
// With [Kazoo] or [Shallow], Join does not wait, so it is up to you to keep the
// IDs unique.
//
// Join can return the errors of [Presence.Start], and [zk.ErrBadArguments] if
// the ID is invalid.
func (g *Group) Join(ctx context.Context, id string, data []byte) (*Presence, error) {
	if _, err := call.Session(ctx, g.Session, "join", g.Path); err != nil {
		return nil, err
	}
	name, data, err := g.name(id, data)
	if err != nil {
		return nil, err
	}
	p := NewPresence(g.Session, zkpath.Join(g.Path, name), data)
	if err := p.Start(ctx); err != nil {
		return nil, err
	}
	return p, nil
}

// Members returns the group's members, sorted by ID and as of one zxid. The
// list may be stale, because the ensemble member that serves the read may be
// behind the others. It leaves out group members whose znode the session may
// not read. If the group's znode does not exist, the group is empty.
//
// On a member of the ensemble, Members sends no message, but its time and
// memory grow with the size of the group. To keep track of a large group, use
// [Group.Changes] instead. Members can return the usual read errors.
func (g *Group) Members(ctx context.Context) ([]Member, error) {
	s, err := call.Session(ctx, g.Session, "members", g.Path)
	if err != nil {
		return nil, err
	}
	list, err := call.ReadChildren(ctx, s, g.Path)
	return g.members(list), err
}

// Watch yields the group's members, and yields the list again whenever a member
// joins, leaves or changes its data. A slow consumer gets only the newest list.
//
// If an ACL change takes away read access after Watch has yielded its first
// list, Watch yields [zk.ErrNoAuth] and continues. Any other read error ends
// the sequence, and so does ctx being done. If the group was created with a
// [*zk.Session], the sequence also ends when that session does. Otherwise it
// continues on a new session.
//
// Watch copies the whole list each time. For a large group, use [Group.Changes]
// instead.
func (g *Group) Watch(ctx context.Context) iter.Seq2[[]Member, error] {
	return func(yield func([]Member, error) bool) {
		d, err := followDirectory(ctx, g.Session, "watch group", g.Path)
		if err != nil {
			yield(nil, err)
			return
		}
		defer d.close()
		show := func([]Change) bool { return yield(g.members(d.entries()), nil) }
		d.follow(ctx, show, func(err error) bool { return yield(nil, err) })
	}
}

// MemberChange reports that a member of a [Group] has joined, changed its data
// or left.
type MemberChange struct {
	Kind     ChangeKind // Added, Updated or Removed
	Old, New Member     // Old is zero for Added, and New for Removed
}

// Changes first yields every member of the group as [Added], and then yields
// each change, in the same way as [Cache.Changes]. The cost of a change does
// not depend on the size of the group.
//
// Changes yields the same errors as [Group.Watch], and ends in the same cases.
func (g *Group) Changes(ctx context.Context) iter.Seq2[MemberChange, error] {
	return func(yield func(MemberChange, error) bool) {
		d, err := followDirectory(ctx, g.Session, "watch group", g.Path)
		if err != nil {
			yield(MemberChange{}, err)
			return
		}
		defer d.close()
		for c, err := range d.changes(ctx) {
			if change, ok := g.memberChange(c); (ok || err != nil) && !yield(change, err) {
				return
			}
		}
	}
}

// memberChange converts a change to a znode into a MemberChange. It returns
// false if the znode is not a member of the group.
func (g *Group) memberChange(c Change) (MemberChange, bool) {
	old, was := g.member(c.Old)
	now, is := g.member(c.New)
	return MemberChange{c.Kind, old, now}, was || is
}

// Settled waits until no member has joined or left the group for the duration
// quiet, measured by the local clock, and then returns the group's members.
// Changes to a member's data do not restart the wait. If quiet is zero or
// negative, Settled does not wait.
//
// If members keep joining and leaving, Settled keeps waiting until ctx is done,
// and returns the context's error. If you then call Settled again on the same
// Group, and nobody has joined or left in the meantime, the quiet time that has
// already passed still counts. Settled can also return the usual read errors.
//
// Settled only knows that it has seen no changes, so it can also return during
// a pause in a deployment, or while a network link is down.
//
// On a member of the ensemble, Settled sends no message. It takes one local
// watch, and a goroutine while it waits. It corresponds to kazoo's
// PatientChildrenWatch.
func (g *Group) Settled(ctx context.Context, quiet time.Duration) ([]Member, error) {
	if _, err := call.Session(ctx, g.Session, "settled", g.Path); err != nil {
		return nil, err
	}
	d, err := openDirectory(ctx, g.Session, g.Path)
	if err != nil {
		return nil, err
	}
	defer d.close()
	since, err := g.quietSince(ctx)
	if err != nil {
		return nil, err
	}
	still := time.NewTimer(time.Until(since.Add(quiet)))
	defer still.Stop()
	for {
		select {
		case <-d.changed():
			list, err := d.step()
			if err != nil {
				return nil, err
			}
			if slices.ContainsFunc(list, g.joinsOrLeaves) {
				dir, _ := d.now.tree.Get(g.Path)
				g.settling.Store(&quietTime{dir.Stat.Pzxid, time.Now()})
				still.Reset(quiet)
			}
		case <-still.C:
			g.settling.Store(nil)
			return g.members(d.entries()), nil
		case <-ctx.Done():
			return nil, wait.Cause(ctx)
		}
	}
}

// quietSince returns the time from which Settled should measure the quiet
// period. If an earlier call to Settled did not succeed, and nobody has joined
// or left since, that is the start of the earlier call's quiet period.
// Otherwise it is the current time.
func (g *Group) quietSince(ctx context.Context) (since time.Time, err error) {
	err = call.EachSession(ctx, g.Session, "settled", g.Path, func(s *zk.Session) error {
		st, _, err := s.Exists(ctx, g.Path)
		if err != nil {
			return err
		}
		known := g.settling.Load()
		if known == nil || known.pzxid != st.Pzxid {
			known = &quietTime{st.Pzxid, time.Now()}
			g.settling.Store(known)
		}
		since = known.since
		return nil
	})
	return since, err
}

func (g *Group) joinsOrLeaves(c Change) bool {
	_, member := g.memberChange(c)
	return member && c.Kind != Updated
}
