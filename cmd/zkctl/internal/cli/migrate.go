// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"
)

// migration copies a subtree from one ensemble to another.
type migration struct {
	a        *app
	source   string   // the servers to copy from, "" for files
	auth     []string // who the command is there
	from, to *wire.Client
	root     string
	prune    bool
	followed bool // all changes until the end are to be copied
	pace     *pace

	known map[string]bool   // the paths that there were at --from when it was read last
	lists map[string]listed // their access control lists

	fromQuotas, toQuotas quotas

	// What it copies, if that comes from files and not from a server.
	stored []*record
	limits map[string]string
}

func here(path string) string { return path }

// connect opens a session with each of the two ensembles, unless there is a live one, and reaches their quotas.
func (m *migration) connect(ctx context.Context) error {
	_, cancel, c, err := m.a.dial(ctx)
	if err != nil {
		return err
	}
	cancel()
	m.to = c
	if m.toQuotas.c == nil || m.toQuotas.c.Err() != nil {
		if m.toQuotas, err = m.a.quotasOf(ctx, c, m.a.servers, nil); err != nil {
			return err
		}
	}
	if m.source != "" && (m.from == nil || m.from.Err() != nil) {
		if m.from, err = m.a.dialOther(ctx, m.source, m.auth); err != nil {
			return fmt.Errorf("--from: %w", err)
		}
	}
	if m.source != "" && (m.fromQuotas.c == nil || m.fromQuotas.c.Err() != nil) {
		if m.fromQuotas, err = m.a.quotasOf(ctx, m.from, m.source, m.auth); err != nil {
			return fmt.Errorf("--from: %w", err)
		}
	}
	return nil
}

func (m *migration) close() {
	for _, c := range [...]*wire.Client{m.from, m.fromQuotas.c, m.toQuotas.c} {
		if c != nil && c != m.to {
			c.Close()
		}
	}
}

// run copies, and follows if asked to.
func (m *migration) run(ctx context.Context, follow, yes bool) error {
	f := &follower{m: m}
	var limits *plan
	copy := func() error {
		todo, err := m.difference(ctx, follow)
		if err != nil {
			return err
		}
		if limits, err = m.quotas(ctx); err != nil {
			return err
		}
		if err := m.a.agree(yes, todo, limits); err != nil {
			return err
		}
		if err := m.a.apply(ctx, m.to, todo); err != nil {
			return err
		}
		fmt.Fprintf(m.a.err, "zkctl: %d changes copied\n", len(todo.changes))
		return nil
	}
	var err error
	if follow { // from before anything is read
		if f.w, err = m.from.Watch(context.WithoutCancel(ctx), m.root, zk.WatchSubtree); err != nil {
			return err
		}
		var lost error
		f.dirty, lost, err = during(f.w.Events(), copy)
		f.lose(lost)
	} else {
		err = copy()
	}
	if err != nil {
		return err
	}
	if follow {
		fmt.Fprintln(m.a.err, "zkctl: following; an interrupt ends it")
		if err := m.follow(ctx, f); err != nil {
			return err
		}
		ctx, m.followed, m.pace = context.WithoutCancel(ctx), true, nil // those who write wait for the end
		if limits, err = m.quotas(ctx); err != nil {
			return err
		}
	}
	// They are last, since they might refuse what comes in another order than it came there.
	if err := m.a.apply(ctx, m.toQuotas.c, limits); err != nil {
		return fmt.Errorf("quotas: %w", err)
	}
	return m.verify(ctx, true)
}

// quotas is what has to be done to the quotas of the copy.
func (m *migration) quotas(ctx context.Context) (*plan, error) {
	want := m.limits
	if m.from != nil {
		var err error
		if want, err = m.fromQuotas.read(ctx, m.a, m.root); err != nil {
			return nil, fmt.Errorf("--from: %w", err)
		}
	}
	have, err := m.toQuotas.read(ctx, m.a, m.root)
	if err != nil {
		return nil, err
	}
	return m.toQuotas.plan(have, want, m.prune), nil
}

// difference is what has to be done to the copy. Who follows need not wait for a moment at which nothing changes there.
func (m *migration) difference(ctx context.Context, following bool) (*plan, error) {
	list := m.stored
	if m.from != nil {
		p, err := &picture{a: m.a, c: m.from, root: m.root, lists: m.lists, pace: m.pace}, error(nil)
		if following {
			err = p.readAll(ctx)
		} else {
			p, err = m.a.capture(ctx, m.from, m.root, false, m.lists, m.pace)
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
	return m.a.plan(ctx, m.to, m.root, list, here, m.prune)
}

// verify compares the two subtrees, and prints what would make them the same. At the end of a migration sequential znodes get the
// numbers that those have left which came and went meanwhile.
func (m *migration) verify(ctx context.Context, migrated bool) error {
	todo, err := m.difference(ctx, false)
	if err == nil && m.followed && len(todo.changes) > 0 { // no watch tells of access control lists
		if err = m.a.apply(ctx, m.to, todo); err == nil {
			todo, err = m.difference(ctx, false)
		}
	}
	if err == nil && migrated {
		err = m.a.advance(ctx, m.to, todo.counts)
	}
	if err != nil {
		return err
	}
	limits, err := m.quotas(ctx)
	if err != nil {
		return err
	}
	todo.changes = append(todo.changes, limits.changes...)
	if len(todo.changes) == 0 {
		fmt.Fprintln(m.a.err, "zkctl: both are the same")
		return nil
	}
	if err := m.a.print(todo.text()); err != nil {
		return err
	}
	return fmt.Errorf("%w: %d changes are missing, such as %s", errDiffers, len(todo.changes), strings.TrimSpace(todo.changes[0].text))
}
