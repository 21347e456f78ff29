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
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
)

// Shallow writes the names of kazoo's ShallowParty. It is for groups only, and
// the Partitioner uses it too.
const Shallow Layout = 65

// Group provides group membership: each member publishes some data, and can
// list and watch the others.
//
// Layout: PATH/ID, ephemeral, with the member's data, as in Curator's
// GroupMember. With Kazoo it is PATH/HEX__party__, with the id as its data, as
// in kazoo's Party. With Shallow it is PATH/HEX-ID, as in its ShallowParty. Layout
// Curator lists the members of all three, and the other two only those with
// kazoo's names. Children that are not ephemeral are not members. PATH is a
// container.
//
// Cost: one write to join, to change the data and to leave, as for a Presence.
// Members takes local reads. Watch, Changes and Settled take one local watch, one
// local read for each change, and a goroutine until they return.
//
// A member that has crashed is listed until its session times out. One that
// comes back may be seen to go and come. You see what this member of the
// ensemble knows, which may be stale.
type Group struct {
	_ noCopy

	Session zk.SessionSource
	Path    string
	Layout  Layout // Curator, Kazoo or Shallow

	settling atomic.Pointer[quietTime] // left by a Settled that has not succeeded
}

// quietTime says since when a directory is known to have had the same children.
type quietTime struct {
	pzxid zk.Zxid
	since time.Time
}

// NewGroup returns the group at path.
func NewGroup(s zk.SessionSource, path string) *Group { return &Group{Session: s, Path: path} }

// Member is a member of a group, as of one moment. It is a plain value.
type Member struct {
	ID    string   // the id that it has joined with; in kazoo's layouts several may share one
	Data  []byte   // the data that it has joined with, or has set since
	Token zk.Token // of its znode: a member that has gone and come back has another
}

const (
	partyMark = "__party__" // kazoo's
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
			return "", nil, badArgument("join", g.Path, "in kazoo's layout the data is the id")
		}
		name, data = strings.ReplaceAll(newUUID(), "-", "")+partyMark, []byte(id)
	case Shallow:
		name = strings.ReplaceAll(newUUID(), "-", "") + "-" + id
		if data == nil {
			data = []byte(id)
		}
	default:
		return "", nil, badArgument("join", g.Path, "unsupported group layout "+g.layout().String())
	}
	if got, ok := g.id(name, string(data)); !ok || got != id || id == "" || strings.Contains(name, "/") {
		return "", nil, badArgument("join", g.Path, "invalid member id for layout "+g.layout().String())
	}
	return name, data, zk.ValidPath(zkpath.Join(g.Path, name))
}

// id reads the id of a member from its znode.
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

// member decodes a child of the directory. A znode is a member either for all of
// its life or never.
func (g *Group) member(z zk.Znode) (m Member, ok bool) {
	id, ok := g.id(zkpath.Base(z.Path), z.Data)
	if !ok || z.Stat.EphemeralOwner == 0 {
		return m, false
	}
	return Member{ID: id, Data: []byte(z.Data), Token: zk.Token(z.Stat.Czxid)}, true
}

// members returns the members among a directory's children, sorted by id.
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

// Join makes this process a member of the group, and returns once it is one. It
// stays one until you stop the Presence. If PATH/ID belongs to another session,
// Join waits for it to go. In the layouts of kazoo it does not, so ids should
// be unique. Errors: those of [Presence.Start], and [zk.ErrBadArguments] for an
// invalid id.
func (g *Group) Join(ctx context.Context, id string, data []byte) (*Presence, error) {
	if _, err := session(ctx, g.Session, "join", g.Path); err != nil {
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

// Members returns the group's members, sorted by id, all as of one zxid. This
// is what this member of the ensemble knows, which may be stale. It leaves out
// members whose znode the session may not read. If there is no directory, the
// group is empty. It costs no message, but time and memory grow with the group.
// To follow a large group, use [Group.Changes]. Errors: those of every read.
func (g *Group) Members(ctx context.Context) ([]Member, error) {
	s, err := session(ctx, g.Session, "members", g.Path)
	if err != nil {
		return nil, err
	}
	list, err := readChildren(ctx, s, g.Path)
	return g.members(list), err
}

// Watch yields the group's members, and yields them again after a member has
// joined, left or changed its data. You only get the newest state. It stops when
// ctx is done, or on a read error. It stops with the session only if the group was
// made with a [*zk.Session].
//
// If an ACL locks the session out later, it yields [zk.ErrNoAuth] and continues.
//
// Each list is a copy. To follow a large group, use [Group.Changes].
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

// MemberChange says that a member has joined, changed its data or left.
type MemberChange struct {
	Kind     ChangeKind // Added, Updated or Removed
	Old, New Member     // Old is zero for Added, and New for Removed
}

// Changes first yields the group's members as Added, and then each change, as
// [Cache.Changes] does. A change costs the same however many members there are.
// Errors, and when it stops, are as for [Group.Watch].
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

// memberChange reports false if the znode is no member.
func (g *Group) memberChange(c Change) (MemberChange, bool) {
	old, was := g.member(c.Old)
	now, is := g.member(c.New)
	return MemberChange{c.Kind, old, now}, was || is
}

// Settled waits until no member has joined or left for the time quiet, by the
// local clock, and then returns the group's members. It does not wait if quiet
// is 0 or less. Changed data does not count. If members keep coming and going,
// it keeps waiting until ctx is done. It is kazoo's PatientChildrenWatch. It
// costs no message, but one local watch, and a goroutine while it waits.
// A pause in a deployment counts as quiet, and so does a link that is down.
// If ctx ends first, the next call on this Group counts the quiet time so far.
// Errors: ctx's, and those of every read.
func (g *Group) Settled(ctx context.Context, quiet time.Duration) ([]Member, error) {
	if _, err := session(ctx, g.Session, "settled", g.Path); err != nil {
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

// quietSince returns when the quiet time of an unsuccessful Settled began, if nobody
// has joined or left since then. Otherwise it returns the present.
func (g *Group) quietSince(ctx context.Context) (since time.Time, err error) {
	err = eachSession(ctx, g.Session, "settled", g.Path, func(s *zk.Session) error {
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
