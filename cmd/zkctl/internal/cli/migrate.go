// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/zk/zk"
)

// dialer opens the sessions of a migration, also after one has expired.
type dialer interface {
	// session returns a live session with the destination. The dialer closes it.
	session(ctx context.Context) (*treeClient, error)
	// dialOther opens a new session, which the caller closes. A nil auth means
	// the identities of the destination.
	dialOther(ctx context.Context, servers string, auth []string) (*treeClient, error)
}

// migration copies a subtree from one ensemble to another. It runs once.
type migration struct {
	source     string   // the servers to copy from, "" for files
	sourceAuth []string // the identities to use at the source
	dest       string   // the servers to copy to
	root       string
	prune      bool // delete what the source does not have
	following  bool // keep copying changes until the context is canceled
	verifyOnly bool // only compare
	limiter    *limiter

	// What to copy, if it comes from files and not from a server.
	records []*record
	limits  map[string]string

	dialer      dialer
	report      reporter
	out         io.Writer                   // receives the differences
	confirm     func(question string) error // is asked before data is overwritten
	onInterrupt func()                      // is called when following stops and the last changes are copied

	from, to             *treeClient
	fromQuotas, toQuotas quotas
	followed             bool                 // all changes until the end are to be copied
	known                map[string]bool      // the paths that the source had when it was last read
	acls                 map[string]cachedACL // their access control lists
}

// run copies the subtree and then compares both sides. The error wraps
// errDiffers if they differ.
func (m *migration) run(ctx context.Context) error {
	m.acls = map[string]cachedACL{}
	defer m.close()
	if err := m.connect(ctx); err != nil {
		return err
	}
	if m.verifyOnly {
		return m.verify(ctx, false)
	}
	return m.copyTree(ctx)
}

// target wraps the current session with the destination.
func (m *migration) target() target { return target{m.to, m.report} }

func samePath(path string) string { return path }

// connect opens a session with each of the two ensembles, unless there is a live one, and reaches their quotas.
func (m *migration) connect(ctx context.Context) error {
	c, err := m.dialer.session(ctx)
	if err != nil {
		return err
	}
	m.to = c
	if m.toQuotas.c == nil || m.toQuotas.c.Err() != nil {
		if m.toQuotas, err = m.openQuotas(ctx, c, m.dest, nil); err != nil {
			return err
		}
	}
	if m.source != "" && (m.from == nil || m.from.Err() != nil) {
		if m.from, err = m.dialer.dialOther(ctx, m.source, m.sourceAuth); err != nil {
			return fmt.Errorf("--from: %w", err)
		}
	}
	if m.source != "" && (m.fromQuotas.c == nil || m.fromQuotas.c.Err() != nil) {
		if m.fromQuotas, err = m.openQuotas(ctx, m.from, m.source, m.sourceAuth); err != nil {
			return fmt.Errorf("--from: %w", err)
		}
	}
	return nil
}

func (m *migration) close() {
	for _, c := range [...]*treeClient{m.from, m.fromQuotas.c, m.toQuotas.c} {
		if c != nil && c != m.to {
			c.Close()
		}
	}
}

// copyTree copies, and follows if asked to.
func (m *migration) copyTree(ctx context.Context) error {
	f := &follower{m: m}
	var limits *plan
	copy := func() error {
		todo, err := m.planCopy(ctx, m.following)
		if err != nil {
			return err
		}
		if limits, err = m.planQuotas(ctx); err != nil {
			return err
		}
		if err := confirmOverwrites(m.confirm, todo, limits); err != nil {
			return err
		}
		if err := m.target().apply(ctx, todo); err != nil {
			return err
		}
		m.report.notef("%d changes copied", len(todo.changes))
		return nil
	}
	var err error
	if m.following { // from before anything is read
		if f.w, err = m.from.Watch(context.WithoutCancel(ctx), m.root, zk.WatchSubtree); err != nil {
			return err
		}
		var lost error
		f.dirty, lost, err = collectDuring(f.w.Events(), copy)
		f.noteLoss(lost)
	} else {
		err = copy()
	}
	if err != nil {
		return err
	}
	if m.following {
		m.report.notef("following; an interrupt ends it")
		if err := m.follow(ctx, f); err != nil {
			return err
		}
		ctx, m.followed, m.limiter = context.WithoutCancel(ctx), true, nil // those who write wait for the end
		if limits, err = m.planQuotas(ctx); err != nil {
			return err
		}
	}
	// They are last, since they might refuse what comes in another order than it came there.
	if err := (target{m.toQuotas.c, m.report}).apply(ctx, limits); err != nil {
		return fmt.Errorf("quotas: %w", err)
	}
	return m.verify(ctx, true)
}

// planQuotas is what has to be done to the quotas of the copy.
func (m *migration) planQuotas(ctx context.Context) (*plan, error) {
	want := m.limits
	if m.from != nil {
		var err error
		if want, err = m.fromQuotas.read(ctx, m.root); err != nil {
			return nil, fmt.Errorf("--from: %w", err)
		}
	}
	have, err := m.toQuotas.read(ctx, m.root)
	if err != nil {
		return nil, err
	}
	return m.toQuotas.plan(have, want, m.prune), nil
}

// planCopy is what has to be done to the copy. Who follows need not wait for a moment at which nothing changes there.
func (m *migration) planCopy(ctx context.Context, following bool) (*plan, error) {
	list := m.records
	if m.from != nil {
		p := &dump{report: m.report, c: m.from, root: m.root, acls: m.acls, limiter: m.limiter}
		var err error
		if following {
			err = p.readAll(ctx)
		} else {
			err = p.capture(ctx)
		}
		if err != nil {
			return nil, fmt.Errorf("--from: %w", err)
		}
		list = p.sorted()
		m.known = make(map[string]bool, len(list))
		for _, r := range list {
			m.known[r.Path] = true
		}
	}
	return m.target().plan(ctx, m.root, list, samePath, m.prune)
}

// verify compares the two subtrees, and prints what would make them the same. At the end of a migration sequential znodes get the
// numbers that those have left which came and went meanwhile.
func (m *migration) verify(ctx context.Context, migrated bool) error {
	todo, err := m.planCopy(ctx, false)
	if err == nil && m.followed && len(todo.changes) > 0 { // no watch tells of access control lists
		if err = m.target().apply(ctx, todo); err == nil {
			todo, err = m.planCopy(ctx, false)
		}
	}
	if err == nil && migrated {
		err = m.target().advanceSequences(ctx, todo.counts)
	}
	if err != nil {
		return err
	}
	limits, err := m.planQuotas(ctx)
	if err != nil {
		return err
	}
	todo.changes = append(todo.changes, limits.changes...)
	if len(todo.changes) == 0 {
		m.report.notef("both are the same")
		return nil
	}
	if _, err := io.WriteString(m.out, todo.text()); err != nil {
		return err
	}
	return fmt.Errorf("%w: %d changes are missing, such as %s", errDiffers, len(todo.changes), strings.TrimSpace(todo.changes[0].text))
}
