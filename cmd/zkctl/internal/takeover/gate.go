// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/zkdata"
	"github.com/zk/zk/cmd/zkctl/internal/zoocfg"
	"github.com/zk/zk/internal/util/wait"
)

const (
	// pollInterval is how often a waiting member reads the takeover record.
	pollInterval = 100 * time.Millisecond

	// patience is how long a member without ZooKeeper files waits to hear from
	// the remaining voters, once it knows that a majority of the voters has no
	// files either.
	patience = 5 * time.Second
)

// Gate decides when a member may start serving clients, and performs that
// member's part of the takeover in the meantime. Set the exported fields and
// call [Gate.Pass]. A Gate cannot be reused.
type Gate struct {
	Member *zk.Member
	Dirs   []string // the data directories of the ZooKeeper server to replace; nil if there are none
	Memo   Memo     // Memo.Check and Memo.Begin must have been called
	Log    *slog.Logger

	// Quorum says which sets of servers formed a quorum in the ZooKeeper that
	// is being replaced. It is nil if that is unknown. The Gate uses it to
	// detect that the members' files may lack acknowledged writes. That can
	// happen even if a majority of the members have files, when ZooKeeper used
	// weights or had more servers than the new ensemble has members.
	Quorum zoocfg.Quorum

	// Announce publishes the member's client address. The Gate calls it on a
	// member without ZooKeeper files, and the other members take the published
	// address as a sign that this member has none.
	//
	// Set Announce if other members may have such files. The member then waits
	// until the others have either published their addresses too, or started a
	// takeover.
	Announce func(context.Context) error

	// Admit is a callback that opens the member's migration port. Set it if a
	// new ensemble is to get its data from zkctl migrate. The Gate calls it as
	// soon as the shared takeover record tells all members to wait for the
	// migration. After one successful call, the Gate does not call it again.
	Admit func(context.Context) error

	report    *reporter
	position  *zkdata.Position // how new the files are; nil until they have been read
	lastLog   int64            // the zxid of the newest log file when the files were read
	unlogged  error            // set if the files lack their log, and so may lack writes
	contended bool             // the last step failed only because another member wrote first
	offered   bool             // this process has stored an offer in the record
	verified  *zkdata.Birth    // the oldest copied znode; nil until this process has verified a copy
	announced bool
	admitted  bool
	majority  time.Time // when a majority of the voters was first known to have no files
	unopposed bool      // no voter is expected to have files
}

// Pass blocks until the member may serve clients, and then returns nil. It
// keeps waiting while the ensemble is unavailable, until ctx is done. The
// reasons for which Pass fails include these:
//
//   - ZooKeeper's files cannot be read or restored. The other members then keep
//     waiting.
//   - The copy does not match the files. The error matches exit.ErrDiffers, and
//     the other members keep waiting.
//   - ZooKeeper has written to this member's files since the other members
//     began to serve.
func (g *Gate) Pass(ctx context.Context) error {
	g.report = &reporter{log: g.Log, last: time.Now()}
	for {
		s, err := g.look(ctx)
		if err == nil && g.isOpen(s) {
			return g.leave(s)
		}
		awaited := ""
		if err == nil {
			awaited, err = g.step(ctx, s)
		}
		g.contended = zk.CodeOf(err) == zk.ErrBadVersion
		switch zk.CodeOf(err) {
		case 0, zk.ErrBadVersion:
		case zk.ErrUnavailable, zk.ErrTimeout, zk.ErrThrottled, zk.ErrSessionExpired:
			awaited = err.Error()
		default:
			return err
		}
		if awaited != "" {
			g.report.Progress(awaited)
			wait.Sleep(ctx, pollInterval)
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// look reads the state of the takeover. If the member has ZooKeeper files, the
// read times out after reportInterval, so that Pass can log that it is waiting
// for a leader.
func (g *Gate) look(ctx context.Context) (sight, error) {
	if g.Dirs != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, reportInterval)
		defer cancel()
	}
	return look(ctx, g.Member)
}

// isOpen reports whether the member may serve clients, given the takeover's
// state s. Once a takeover has started, the member may serve only when the
// takeover is done. Before that, it may serve if the ensemble is already in
// use, or if there is no ZooKeeper data to wait for.
func (g *Gate) isOpen(s sight) bool {
	switch {
	case s.Phase != "":
		return s.Phase == done
	case !s.pristine && g.Dirs != nil:
		g.Log.Warn("ZooKeeper's files are not copied, because the ensemble already has znodes", "dirs", g.Dirs)
		return true
	case !s.pristine && g.Admit != nil:
		g.Log.Warn("not waiting for zkctl migrate, because the ensemble already has znodes")
		return true
	}
	return !s.pristine || g.Dirs == nil && g.Admit == nil && (g.Announce == nil || g.unopposed)
}

// step performs this member's next action in the takeover, given the state s.
// If the member can only wait, step returns a message that says what it is
// waiting for.
func (g *Gate) step(ctx context.Context, s sight) (awaited string, err error) {
	id := g.Member.ID()
	_, listed := s.Offers[id]
	switch {
	case s.Phase == "" && g.Admit != nil:
		s.Phase = migrating
		return "", s.store(ctx, g.Member)
	case s.Phase == migrating:
		return g.awaitMigration(ctx)
	case s.Phase == "" && g.Dirs == nil:
		return g.awaitOthers(ctx)
	case s.Phase == "" || s.Phase == copying && s.From == id && (!g.offered || g.Dirs == nil):
		// Start collecting offers. Also start over if this member was restarted
		// during its copy, because ZooKeeper may have run again in the
		// meantime.
		s.Phase, s.Offers = offering, nil
		return "", s.store(ctx, g.Member)
	case s.Phase == copying && s.From == id && g.verified != nil:
		return "", g.askAgain(ctx, s)
	case s.Phase == copying && s.From == id:
		return "", g.copy(ctx, s)
	case s.Phase == copying:
		return "member " + s.From + " has the newest files of ZooKeeper, and has not finished copying them", nil
	case !listed || !g.offered:
		return g.offer(ctx, s)
	case !s.pristine && s.From == "":
		return "clients write through a member that does not wait: finish with zkctl migrate --from-dir there", nil
	}
	return g.choose(ctx, s)
}

func (g *Gate) voters(ctx context.Context) ([]zk.MemberInfo, error) {
	members, err := g.Member.Members(ctx)
	return slices.DeleteFunc(members, func(m zk.MemberInfo) bool { return !m.Voter }), err
}

// awaitMigration opens the migration port if necessary, and reports that the
// member is waiting for zkctl migrate.
//
// Call it only once the shared takeover record has the phase "migrating". If
// the port opened earlier, zkctl migrate could copy a znode first. The members
// would then conclude that the ensemble is already in use, and would stop
// waiting.
func (g *Gate) awaitMigration(ctx context.Context) (awaited string, err error) {
	if g.Admit != nil && !g.admitted {
		if err := g.Admit(ctx); err != nil {
			return "", err
		}
		g.admitted = true
	}
	return "waiting until zkctl migrate --from has verified its copy, through a member's --migrate-addr", nil
}

// awaitOthers makes a member without ZooKeeper files wait to hear from the
// other voters, so that it does not serve an empty tree before a member with
// files has started the takeover.
//
// The wait ends, and awaitOthers sets g.unopposed, once all other voters have
// shown that they have no ZooKeeper files. Some voters may never answer. The
// wait therefore also ends a fixed time (the constant patience) after a
// majority of the voters is known to have no files.
func (g *Gate) awaitOthers(ctx context.Context) (awaited string, err error) {
	if !g.announced {
		if err := g.Announce(ctx); err != nil {
			return "", err
		}
		g.announced = true
	}
	voters, err := g.voters(ctx)
	if err != nil {
		return "", err
	}
	silent := idsOf(voters, func(v zk.MemberInfo) bool { return v.ClientAddr == "" && v.ID != g.Member.ID() })
	if 2*len(silent) < len(voters) && g.majority.IsZero() {
		g.majority = time.Now()
	}
	if len(silent) > 0 && (g.majority.IsZero() || time.Since(g.majority) < patience) {
		return "waiting to hear whether these members have ZooKeeper's files: " + strings.Join(silent, ", "), nil
	}
	if len(silent) > 0 {
		g.Log.Warn("serving an empty tree, although some voters have not answered: if one has the data, "+
			"stop the new servers, start that one first, and then these with a new --dir", "silent", silent)
	}
	g.unopposed = true
	return "", nil
}

func idsOf(members []zk.MemberInfo, match func(zk.MemberInfo) bool) (ids []string) {
	for _, m := range members {
		if match(m) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

const (
	// reportInterval is how often a waiting member may log why it is not
	// serving yet.
	reportInterval = 5 * time.Second

	// repeatInterval is how often the member repeats an unchanged reason. It is
	// longer than reportInterval, because a wait may last for hours.
	repeatInterval = time.Minute
)

// reporter logs the progress of a takeover. It uses the level Warn, which zkctl
// serve shows by default, because an operator is waiting for the member to
// start.
type reporter struct {
	log    *slog.Logger
	last   time.Time // when the last line was logged, or when Pass started
	reason string    // the reason for waiting that was logged last
}

func (r *reporter) Notef(format string, args ...any) {
	r.log.Warn(fmt.Sprintf(format, args...))
	r.last = time.Now()
}

func (r *reporter) Progress(text string) {
	quiet := time.Since(r.last)
	if text != "" && (quiet >= repeatInterval || quiet >= reportInterval && text != r.reason) {
		r.reason = text
		r.Notef("not serving yet: %s", text)
	}
}
