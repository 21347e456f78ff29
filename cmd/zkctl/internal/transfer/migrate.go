// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
)

// Dialer opens the sessions of a migration, also after one has expired.
type Dialer interface {
	// Session returns a live session with the destination. The dialer closes it.
	Session(ctx context.Context) (*tree.Client, error)
	// DialOther opens a new session, which the caller closes. A nil auth means
	// the identities of the destination.
	DialOther(ctx context.Context, servers string, auth []string) (*tree.Client, error)
}

// Migration copies a subtree from one ensemble to another. It runs once.
type Migration struct {
	Source     string   // the servers to copy from, "" for files
	SourceAuth []string // the identities to use at the source
	Dest       string   // the servers to copy to
	Root       string
	Prune      bool // delete what the source does not have
	Following  bool // keep copying changes until the context is canceled
	VerifyOnly bool // only compare
	Limiter    *tree.Limiter

	// What to copy, if it comes from files and not from a server.
	Records []*Record
	Limits  map[string]string

	Dialer      Dialer
	Report      Reporter
	Out         io.Writer                   // receives the differences
	Confirm     func(question string) error // is asked before data is overwritten
	OnInterrupt func()                      // is called when following stops

	from, to             *tree.Client
	fromQuotas, toQuotas quotas
	followed             bool                 // all changes until the end are to be copied
	known                map[string]bool      // the paths that the source had when it was last read
	acls                 map[string]cachedACL // their access control lists
}

// Run copies the subtree and then compares both sides. The error wraps
// errDiffers if they differ.
func (m *Migration) Run(ctx context.Context) error {
	m.acls = map[string]cachedACL{}
	defer m.close()
	if err := m.connect(ctx); err != nil {
		return err
	}
	if err := checkRoot(cmp.Or(m.from, m.to), m.Root); err != nil {
		return err
	}
	if m.VerifyOnly {
		return m.verify(ctx)
	}
	return m.copyTree(ctx)
}

// target wraps the current session with the destination.
func (m *Migration) target() Target { return Target{m.to, m.Report} }

// exactCounters returns the sequence counters of the source, by path.
func exactCounters(list []*Record) map[string]int64 {
	counters := map[string]int64{}
	for _, r := range list {
		if r.Creates > 0 {
			counters[r.Path] = r.Creates
		}
	}
	return counters
}

// connect opens the sessions that are missing or have expired.
func (m *Migration) connect(ctx context.Context) error {
	c, err := m.Dialer.Session(ctx)
	if err != nil {
		return err
	}
	m.to = c
	if m.toQuotas.c == nil || m.toQuotas.c.Err() != nil {
		if m.toQuotas, err = m.openQuotas(ctx, c, m.Dest, nil); err != nil {
			return err
		}
	}
	if m.Source != "" && (m.from == nil || m.from.Err() != nil) {
		if m.from, err = m.Dialer.DialOther(ctx, m.Source, m.SourceAuth); err != nil {
			return fmt.Errorf("--from: %w", err)
		}
	}
	if m.Source != "" && (m.fromQuotas.c == nil || m.fromQuotas.c.Err() != nil) {
		if m.fromQuotas, err = m.openQuotas(ctx, m.from, m.Source, m.SourceAuth); err != nil {
			return fmt.Errorf("--from: %w", err)
		}
	}
	return nil
}

func (m *Migration) close() {
	for _, c := range [...]*tree.Client{m.from, m.fromQuotas.c, m.toQuotas.c} {
		if c != nil && c != m.to {
			c.Close()
		}
	}
}

// copyTree copies the znodes, follows if asked to, copies the quotas, and
// verifies the result.
func (m *Migration) copyTree(ctx context.Context) error {
	f := &follower{m: m}
	var limits *Plan
	copy := func() error {
		todo, err := m.planCopy(ctx, m.Following)
		if err != nil {
			return err
		}
		if limits, err = m.planQuotas(ctx); err != nil {
			return err
		}
		if err := ConfirmOverwrites(m.Confirm, todo, limits); err != nil {
			return err
		}
		if err := m.target().Apply(ctx, todo); err != nil {
			return err
		}
		m.Report.Notef("%d changes copied", todo.Len())
		return nil
	}
	var err error
	if m.Following { // watch before anything is read
		if f.w, err = m.from.Watch(context.WithoutCancel(ctx), m.Root, zk.WatchSubtree); err != nil {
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
	if m.Following {
		m.Report.Notef("following changes; interrupt to stop")
		if err := m.follow(ctx, f); err != nil {
			return err
		}
		// Writers are waiting for the cutover, so finish without the rate limit.
		ctx, m.followed, m.Limiter = context.WithoutCancel(ctx), true, nil
		if limits, err = m.planQuotas(ctx); err != nil {
			return err
		}
	}
	// Quotas come last: they could reject writes that arrive in another order
	// than at the source.
	if err := (Target{m.toQuotas.c, m.Report}).Apply(ctx, limits); err != nil {
		return fmt.Errorf("quotas: %w", err)
	}
	return m.verify(ctx)
}

// planQuotas plans the changes to the destination's quotas.
func (m *Migration) planQuotas(ctx context.Context) (*Plan, error) {
	want := m.Limits
	if m.from != nil {
		var err error
		if want, err = m.fromQuotas.read(ctx, m.Root); err != nil {
			return nil, fmt.Errorf("--from: %w", err)
		}
	}
	have, err := m.toQuotas.read(ctx, m.Root)
	if err != nil {
		return nil, err
	}
	return m.toQuotas.plan(have, want, m.Prune), nil
}

// planCopy plans the changes to the destination's znodes. A follower needs no
// consistent dump, because its watch reports what changes meanwhile.
func (m *Migration) planCopy(ctx context.Context, following bool) (*Plan, error) {
	list := m.Records
	if m.from != nil {
		p := &Dump{report: m.Report, c: m.from, root: m.Root, acls: m.acls, limiter: m.Limiter}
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
	todo, err := m.planRecords(ctx, list)
	if err == nil && m.Prune {
		err = m.target().planPrune(ctx, todo, m.Root)
	}
	return todo, err
}

// verify compares both sides, and prints the changes that are missing.
func (m *Migration) verify(ctx context.Context) error {
	todo, err := m.compare(ctx)
	if err == nil && m.followed && todo.Len() > 0 { // watches do not report ACL changes
		if err = m.target().Apply(ctx, todo); err == nil {
			todo, err = m.compare(ctx)
		}
	}
	if err == nil && !m.VerifyOnly {
		// Children that came and went meanwhile have raised the source's counters.
		todo.forgetReaped(canExpire)
		err = m.target().Apply(ctx, &Plan{records: todo.records, counters: todo.counters, skips: todo.skips})
	}
	if err != nil {
		return err
	}
	todo.forgetReaped(hasExpired)
	limits, err := m.planQuotas(ctx)
	if err != nil {
		return err
	}
	missing := slices.Concat(todo.describe(), todo.describeLeftOut(), limits.describe())
	if len(missing) == 0 {
		return m.reportSuccess(ctx, todo, limits)
	}
	if _, err := io.WriteString(m.Out, strings.Join(missing, "\n")+"\n"); err != nil {
		return err
	}
	return fmt.Errorf("%w: %d changes are missing, such as %s", exit.ErrDiffers, len(missing), missing[0])
}

// compare plans the copy again, from what the leaders of both sides have. A
// server that lags could make them look equal.
func (m *Migration) compare(ctx context.Context) (*Plan, error) {
	for _, c := range [...]*tree.Client{m.from, m.to} {
		if c != nil && !c.ReadOnly() {
			if err := c.WithTimeout(ctx, c.Sync); err != nil {
				return nil, err
			}
		}
	}
	return m.planCopy(ctx, false)
}

// reportSuccess compares in the other direction, once nothing is missing at the
// destination. Extra znodes there are no failure, because the user has not asked
// to delete them. It only tells the user that the two sides are not the same.
func (m *Migration) reportSuccess(ctx context.Context, todo, limits *Plan) error {
	var err error
	if !m.Prune {
		err = m.target().planPrune(ctx, todo, m.Root)
	}
	const copied = "the destination has all %d znodes of the source, and "
	switch surplus := slices.Concat(todo.surplus, limits.surplus); {
	case errors.Is(err, zk.ErrNoAuth):
		m.Report.Notef(copied+"others that cannot be read: %v", len(todo.records), err)
	case err != nil:
		return err
	case len(surplus) > 0:
		m.Report.Notef(copied+"%d more, such as %s", len(todo.records), len(surplus), surplus[0])
	default:
		m.Report.Notef("both are the same: %d znodes", len(todo.records))
	}
	return nil
}
