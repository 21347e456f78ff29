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
	"github.com/zk/zk/internal/wait"
)

const (
	// pollInterval is how often a member that waits looks at the record.
	pollInterval = 100 * time.Millisecond

	// patience is how long a member without files waits for the last voters,
	// once a majority has none either.
	patience = 5 * time.Second
)

// Gate decides when a member may begin to serve. It is used once.
type Gate struct {
	Member *zk.Member
	Dirs   []string // with the files of the ZooKeeper server that it replaces; nil if there are none
	Memo   Memo     // after its Check and Begin
	Log    *slog.Logger

	// Quorum is that of ZooKeeper, if it is known. A majority of the members need
	// not have the writes of a ZooKeeper with weights, or with more servers.
	Quorum zoocfg.Quorum

	// Announce publishes the member's client address, which tells the others
	// that it has no files. Set it if others may have some. The member then waits
	// until they have either announced an address or begun a takeover.
	Announce func(context.Context) error

	// Admit lets zkctl migrate in. Set it if that is to fill a new ensemble. It is
	// called once all members that look will wait, and again only if it fails.
	Admit func(context.Context) error

	report    *reporter
	position  *zkdata.Position // of the files, once they were read
	lastLog   int64            // their newest log file at that time
	unlogged  error            // why they may lack writes; nil if they have their log
	contended bool             // the last step has failed only because another member wrote first
	offered   bool             // this process has stored an offer in the record
	verified  *zkdata.Birth    // of the oldest znode, once this process has finished its copy
	announced bool
	admitted  bool
	majority  time.Time // since when most voters are known to have no files
	unopposed bool      // no voter is expected to have files
}

// Pass returns nil once the member may serve. It waits through outages. It
// fails if the files cannot be read or restored, and with exit.ErrDiffers if the
// copy does not match them. The other members then keep waiting. It also fails if
// ZooKeeper has written to them since the others began to serve.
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

// look reads the state of the takeover. If the member has files, the read times
// out, so that the caller can report that there is no leader.
func (g *Gate) look(ctx context.Context) (sight, error) {
	if g.Dirs != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, reportInterval)
		defer cancel()
	}
	return look(ctx, g.Member)
}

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

// step does what is next for this member, or says what it waits for.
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
		// After a restart the offers begin anew, because ZooKeeper may have run again.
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

// awaitMigration admits zkctl migrate only now. Its first write would otherwise
// make the ensemble look like one that is in use.
func (g *Gate) awaitMigration(ctx context.Context) (awaited string, err error) {
	if g.Admit != nil && !g.admitted {
		if err := g.Admit(ctx); err != nil {
			return "", err
		}
		g.admitted = true
	}
	return "waiting until zkctl migrate --from has verified its copy, through a member's --migrate-addr", nil
}

// awaitOthers keeps a member without files from serving before one with files
// has begun the takeover.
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
	// reportInterval is how often a member says why it does not serve yet.
	reportInterval = 5 * time.Second

	// repeatInterval is how often it gives the same reason, which may last for hours.
	repeatInterval = time.Minute
)

// reporter logs at the level that zkctl serve shows by default, because an
// operator is waiting.
type reporter struct {
	log    *slog.Logger
	last   time.Time // of the last line, or of the start
	reason string    // the last one that was logged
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
