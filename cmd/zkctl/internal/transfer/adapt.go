// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"context"

	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
)

// Adaptations counts the new znodes of a copy that differ from their records in
// a way that the user must be told about.
type Adaptations struct {
	inherited int // znodes that inherit an ACL, because they have none of their own
	plain     int // containers and TTL znodes that the target cannot create as such
}

func (a *Adaptations) add(more Adaptations) {
	a.inherited += more.inherited
	a.plain += more.plain
}

// Report tells the user about the adaptations, if there are any.
func (a Adaptations) Report(to Reporter) {
	if a.inherited > 0 {
		to.Notef("%d new znodes have no ACL of their own, and inherit their parents' ACLs", a.inherited)
	}
	if a.plain > 0 {
		to.Notef("%d TTL znodes or containers become plain znodes, which never expire: the destination lacks TTLs "+
			"(see ZooKeeper's extendedTypesEnabled, or Config.RefuseTTL), or --legacy is on", a.plain)
	}
}

// adapt fits the changes of p to the target. It gives each new znode an ACL and
// a mode that suit the target, and checks that the target accepts the largest
// value, so that a copy does not leave a znode without its data.
func (t Target) adapt(ctx context.Context, p *Plan) error {
	largest := &Record{}
	inheritance := map[string][]backup.ACL{}
	for i := range p.changes {
		c := &p.changes[i]
		if len(c.znode.Path)+len(c.znode.Data) > len(largest.Path)+len(largest.Data) {
			largest = c.znode
		}
		if c.kind != createZnode {
			continue
		}
		c.znode = new(*c.znode)
		if err := t.inheritACL(ctx, p, c.znode, inheritance); err != nil {
			return err
		}
		if err := t.adaptMode(ctx, p, c.znode); err != nil {
			return err
		}
		c.needs = p.permissionsToFill(c.znode)
	}
	return t.C.CheckSize(ctx, largest.Path, largest.Data)
}

// inheritACL gives the new znode r the default ACL below its parent, unless r
// has an ACL. It must be called for parents before their children. known caches
// the default ACLs by the parent's path.
func (t Target) inheritACL(ctx context.Context, p *Plan, r *Record, known map[string][]backup.ACL) error {
	if dir := zkpath.Parent(r.Path); len(r.ACL) == 0 {
		acl, ok := known[dir]
		switch parent := p.records[dir]; {
		case ok:
		case parent != nil && len(parent.ACL) > 0: // the parent is about to get this ACL
			acl = layout.DefaultACL(parent.ACL)
		default:
			read, _, err := t.C.DefaultACL(ctx, dir)
			if err != nil {
				return err
			}
			acl = tree.RecordACL(read)
		}
		r.ACL, known[dir] = acl, acl
		if len(acl) > 0 {
			p.Adapted.inherited++
		}
	}
	if p.parents[r.Path] {
		known[r.Path] = layout.DefaultACL(r.ACL)
	}
	return nil
}

// adaptMode makes the new znode r a plain persistent znode if r is a container
// or has a TTL, and the target does not support that.
func (t Target) adaptMode(ctx context.Context, p *Plan, r *Record) (err error) {
	supported := true
	switch {
	case r.Container:
		supported = !t.C.Legacy
	case r.TTL > 0:
		if supported, err = t.C.HasTTLs(ctx); err != nil {
			return err
		}
	}
	if !supported {
		r.Container, r.TTL = false, 0
		p.Adapted.plain++
	}
	return nil
}
