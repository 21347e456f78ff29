// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"
	"github.com/spf13/cobra"
)

// settleTime is for how long changes of a followed ensemble are collected before they are copied together.
const settleTime = 50 * time.Millisecond

// sweepBatch is how many znodes are compared at a time after changes were missed: what changes then does not wait for all of them.
const sweepBatch = 2000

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

func (a *app) migrateCommand() *cobra.Command {
	var from string
	var auth, dirs []string
	var follow, verify, prune, yes bool
	var pace func() (*pace, error)
	cmd := &cobra.Command{
		Use:   "migrate --from SERVERS|--from-dir DIR [--follow] [--verify] [--delete] [--rate N] [--yes] [PATH]",
		Short: "Copy znodes from another ensemble",
		Long: "Copy all znodes, or those below PATH, from another ensemble to the one in --server, and compare the two\n" +
			"at the end. The exit code is 11 if they differ.\n" +
			"\n" +
			"It copies data, access control lists, quotas, and the next numbers of sequential znodes. It does not copy\n" +
			"ephemeral znodes: the clients create those again. You can run it as often as you like, since it only\n" +
			"copies what has changed.\n" +
			"\n" +
			"With --from-dir it reads the files of an Apache ZooKeeper instead. Only then does it copy containers and\n" +
			"times to live, because servers do not tell which znodes have them.",
		Example: "  zkctl --server new:2181 migrate --from old:2181 --follow\n" +
			"  zkctl --server new:2181 migrate --from-dir /var/lib/zookeeper",
		Args: arguments(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			m := &migration{a: a, root: "/", prune: prune, lists: map[string]listed{}}
			if len(args) > 0 {
				m.root = args[0]
			}
			if (from == "") == (dirs == nil) || follow && (verify || dirs != nil) {
				return usagef("usage: zkctl %s", cmd.Use)
			}
			if dirs != nil {
				t, err := a.readStopped(dirs)
				if err != nil {
					return fmt.Errorf("--from-dir: %w", err)
				}
				if m.stored, err = t.records(m.root); err != nil {
					return fmt.Errorf("--from-dir: %w", err)
				}
				m.limits = t.limits(m.root)
			}
			if follow && a.legacy {
				return usagef("--legacy: servers before ZooKeeper 3.6 do not tell what changes")
			}
			var err error
			if m.pace, err = pace(); err != nil {
				return err
			}
			a.watchBuffer = 1 << 18
			m.source, m.auth = from, auth
			defer m.close()
			if err := m.connect(cmd.Context()); err != nil {
				return err
			}
			if verify {
				return m.verify(cmd.Context(), false)
			}
			return m.run(cmd.Context(), follow, yes)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&from, "from", "", "`servers` to copy from, host:port,...[/chroot]")
	flags.StringArrayVar(&dirs, "from-dir", nil, "data `directory` of an Apache ZooKeeper to copy from; repeat it for dataLogDir, if there is one")
	flags.StringArrayVar(&auth, "from-auth", nil, "identity to use at --from, `digest:user:password` (default: those of --auth)")
	flags.BoolVar(&follow, "follow", false, "keep copying changes, until interrupted")
	flags.BoolVar(&verify, "verify", false, "copy nothing: only print what is missing or differs")
	flags.BoolVar(&prune, "delete", false, "delete znodes that --from does not have, except ephemeral ones")
	flags.BoolVarP(&yes, "yes", "y", false, "do not ask before changing or deleting znodes")
	pace = paceFlag(cmd, " at --from")
	return cmd
}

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

// dialOther connects to another ensemble than that of --server.
func (a *app) dialOther(ctx context.Context, servers string, auth []string) (*wire.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	was, ids := a.servers, a.auth
	defer func() { a.servers, a.auth = was, ids }()
	if a.servers = servers; auth != nil {
		a.auth = auth
	}
	cfg, err := a.clientConfig()
	if err != nil {
		return nil, err
	}
	return a.connect(ctx, cfg)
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

// follow copies what changes until ctx ends, and then what was written by that time.
func (m *migration) follow(ctx context.Context, f *follower) error {
	for failing := (time.Time{}); ; {
		pause, ended := settleTime, ctx.Err() != nil
		if ended {
			m.a.letInterruptsBe() // another one ends the command at once
		}
		err := f.turn(context.WithoutCancel(ctx), ended)
		switch code := zk.CodeOf(err); {
		case err == nil && ended:
			return nil
		case err == nil:
			failing = time.Time{}
		case slices.Contains([]zk.Code{zk.ErrNoNode, zk.ErrNodeExists, zk.ErrNotEmpty}, code): // a copy's containers and overdue znodes go by themselves
			if failing.IsZero() {
				failing = time.Now()
			}
			if time.Since(failing) > m.a.timeout {
				return err
			}
		case slices.Contains([]zk.Code{zk.ErrUnavailable, zk.ErrTimeout, zk.ErrSessionExpired}, code) && !ended: // it may take long until servers are back
			if pause = time.Second; failing.IsZero() {
				failing = time.Now()
				fmt.Fprintf(m.a.err, "zkctl: %v; trying again\n", err)
			}
		default:
			return err
		}
		interrupt := ctx.Done()
		if ended {
			interrupt = nil
		}
		select {
		case <-time.After(pause):
		case <-interrupt:
		}
	}
}

// follower copies changes.
type follower struct {
	m      *migration
	w      *wire.Watch     // nil if its session is over
	dirty  map[string]bool // what has changed there and is not copied yet
	left   []string        // what may have changed besides
	missed bool            // left is to be made anew
}

// lose notes that events may be missing, and why. The error is that of a session that is over.
func (f *follower) lose(why error) error {
	if why == nil {
		return nil
	}
	if f.missed = true; f.m.from.Err() == nil {
		return nil
	}
	f.w = nil
	return why
}

// turn copies what has changed, and some, or all, of what may have.
func (f *follower) turn(ctx context.Context, all bool) error {
	m := f.m
	if f.w == nil || m.to.Err() != nil {
		if err := m.connect(ctx); err != nil {
			return err
		}
	}
	if f.w == nil {
		w, err := m.from.Watch(ctx, m.root, zk.WatchSubtree)
		if err != nil {
			return err
		}
		f.w, f.missed = w, true
	}
	if all {
		if err := m.a.brief(ctx, m.from.Sync); err != nil {
			return fmt.Errorf("--from: %w", err)
		}
	}
	if err := f.lose(changed(f.w.Events(), f.dirty, nil)); err != nil {
		return fmt.Errorf("--from: %w", err)
	}
	if f.missed {
		left, err := m.everything(ctx)
		if err != nil {
			return err
		}
		f.left, f.missed = left, false
	}
	for {
		n := min(len(f.left), sweepBatch)
		if !all {
			n = m.pace.within(settleTime, n)
		}
		for _, path := range f.left[:n] {
			f.dirty[path] = true
		}
		f.left = f.left[n:]
		if err := m.catchUp(ctx, f.dirty); err != nil {
			return err
		}
		if clear(f.dirty); !all || len(f.left) == 0 {
			return nil
		}
	}
}

// everything lists what there is, and before that, from the leaves up, what there was.
func (m *migration) everything(ctx context.Context) ([]string, error) {
	paths, err := m.a.subtree(ctx, m.from, m.root)
	if err != nil && !errors.Is(err, zk.ErrNoNode) {
		return nil, fmt.Errorf("--from: %w", err)
	}
	gone := maps.Clone(m.known)
	for _, path := range paths {
		delete(gone, path)
	}
	return append(slices.SortedFunc(maps.Keys(gone), func(a, b string) int { return comparePaths(b, a) }), paths...), nil
}

// catchUp copies some paths.
func (m *migration) catchUp(ctx context.Context, dirty map[string]bool) error {
	if len(dirty) == 0 {
		return nil
	}
	p := &picture{a: m.a, c: m.from, znodes: map[string]*record{}, lists: m.lists}
	paths := slices.Collect(maps.Keys(dirty))
	if err := p.read(ctx, slices.Clone(paths)); err != nil {
		return fmt.Errorf("--from: %w", err)
	}
	todo, err := m.a.plan(ctx, m.to, m.root, p.sorted(), here, false)
	if err != nil {
		return err
	}
	gone := slices.DeleteFunc(paths, func(path string) bool { return p.znodes[path] != nil })
	if err := m.a.planDeletes(ctx, m.to, todo, gone); err != nil {
		return err
	}
	for path := range dirty {
		if p.znodes[path] != nil {
			m.known[path] = true
		} else {
			delete(m.known, path)
		}
	}
	return m.a.apply(ctx, m.to, todo)
}

// errDiffers is why verify ends with a code of its own.
var errDiffers = errors.New("the two ensembles differ")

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
