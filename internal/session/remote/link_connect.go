// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/zkerr"
)

// connect tries one address after another until a member accepts the session.
// It returns the connection, the member's Welcome, and the time at which the
// Hello was sent, from which the lease is measured. It gives up if ctx is done,
// if the session has ended, or if a new session is rejected.
func (l *Link) connect(ctx context.Context) (c *Conn, w Welcome, sent time.Time, err error) {
	var last error
	began := time.Now()
	m, opening := &l.members, l.hello.Session == 0
	defer m.endLookup()
	for refusals := 0; wait.Sleep(ctx, l.pause()); l.failures++ {
		c, w, sent, err = l.greet(ctx)
		stray := err == nil && l.ensemble.disowns(&w)
		if !stray || !m.confirmed() {
			m.notStray()
		}
		if err == nil && (stray || w.Code != 0) {
			c.Close()
		}
		switch code, refused := errors.AsType[state.Code](err); {
		case stray:
			err = fmt.Errorf("%s: %w", m.last, errStray)
			if l.skipStray(w.Ensemble) && !opening {
				return nil, w, sent, &zkerr.Error{Code: state.ErrSessionExpired, Err: errReplaced}
			}
		case refused && opening && code != state.ErrThrottled && (m.confirmed() || l.ensemble.ID == ""):
			// Dial's error says that the client was rejected, but not by which
			// ensemble. A single wrong address could lead to another ensemble.
			// A client that knows its ensemble's ID therefore keeps trying,
			// until the number of rejections reaches the number of servers.
			refusals++
			if l.ensemble.ID == "" || refusals >= len(m.servers) {
				l.home.noteFailure(err)
				return nil, w, sent, &zkerr.Error{Code: code, Err: err}
			}
		case err != nil:
		case w.Code == 0:
			l.welcomed(&w)
			return c, w, sent, nil
		case w.Code == state.ErrOtherHistory:
			l.home.Log.Warn("the ensemble was put back to an older copy, so the session ends",
				"session", l.hello.Session, "seen", l.hello.Seen)
			return nil, w, sent, &zkerr.Error{Code: state.ErrSessionExpired, Err: state.NotOurs(l.hello.Seen)}
		case opening && w.Code != state.ErrThrottled, w.Code == state.ErrSessionExpired:
			return nil, w, sent, &zkerr.Error{Code: w.Code, Err: zkerr.Reason(w.Reason)}
		default: // the session may still be alive, and another member may accept it
			err = zkerr.Reject("connect to", m.last, w.Code, w.Reason)
		}
		if ctx.Err() == nil {
			l.failed(err)
			if opening && l.ensemble.ID == "" && time.Since(began) > sourcePatience {
				l.home.warn(&l.home.unreached, "this client has not reached a member yet", "err", err)
			}
		}
		// Remember this attempt's error for the final message. An attempt's own
		// timeout is informative, but ctx's error is not, because that is
		// reported anyway.
		if ctx.Err() == nil || last == nil && !errors.Is(err, ctx.Err()) {
			last = err
		}
	}
	why := wait.Cause(ctx)
	if last != nil && !errors.Is(why, last) {
		why = fmt.Errorf("%w; %w", why, last)
	}
	return nil, w, sent, &zkerr.Error{Code: state.ErrUnavailable, Err: why}
}

// welcomed is called when a member has accepted the session. It records what
// the member has reported about its ensemble.
func (l *Link) welcomed(w *Welcome) {
	l.members.reached()
	l.ensemble = w.Ensemble
	l.home.learn(w.Ensemble)
	l.home.learnMembers(l.ensemble, w.Members)
}

// failed records why the Link has no connection. If a member has rejected the
// client, failed also logs a warning, because a rejection, unlike other
// failures, is not temporary.
func (l *Link) failed(err error) {
	l.mu.Lock()
	l.failure = err
	l.mu.Unlock()
	l.home.noteFailure(err)
	if _, refused := errors.AsType[state.Code](err); refused {
		l.home.warn(&l.home.refused, "a member refuses this client", "err", err)
	}
}

var errStray = errors.New("the address leads to another ensemble")

const errReplaced = state.OtherHistory("the addresses lead to another ensemble now")

// skipStray is called when the address that was just tried leads to an ensemble
// other than the client's. It records that other ensemble, which is the theirs
// argument.
//
// skipStray returns true if the client now concludes that its own ensemble has
// been replaced. In that case the Link and its Home switch to the new ensemble.
func (l *Link) skipStray(theirs Ensemble) (replaced bool) {
	m := &l.members
	l.home.warn(&l.home.strayed, "skipping an address that leads to another ensemble",
		"server", m.last, "ensemble", l.ensemble.ID, "its ensemble", theirs.ID)
	if !m.confirmed() {
		return false
	}
	m.strays.add(m.last, theirs)
	next, replaced := m.strays.successor(m.servers)
	if replaced {
		l.home.move(l.ensemble, next)
		l.ensemble, m.strays = next, strays{}
	}
	return replaced
}

// eagerAttempts is how many connection attempts the Link makes before it starts
// to back off, because most ensembles have another member that responds
// immediately.
const eagerAttempts = 3

// pause returns how long to wait before the next connection attempt. It adds
// jitter, so that the clients of a failed member do not all reconnect at the
// same moment.
func (l *Link) pause() time.Duration {
	if l.failures <= eagerAttempts {
		return 0
	}
	d := min(10*time.Millisecond<<min(l.failures-eagerAttempts, 7), time.Second, l.interval())
	// All addresses lead to other ensembles. Only a few more responses are
	// needed to decide whether ours was replaced, so get them quickly.
	if l.members.strays.all(l.members.servers) {
		d = min(d, 50*time.Millisecond)
	}
	return d/2 + rand.N(d/2+1)
}

// interval returns the time between lease renewals. It is short enough that the
// lease survives one lost renewal plus the subsequent move to another member.
func (l *Link) interval() time.Duration {
	if l.hello.Session == 0 {
		return time.Second
	}
	return l.hello.Timeout / 6
}

// patience returns how long the Link waits for a member to respond. The wait
// grows as attempts time out, so that the Link can eventually connect over a
// slow network. It doubles after eagerAttempts timeouts, and doubles once more
// after twice as many.
//
// While a new session is being opened, both doublings happen after the first
// eagerAttempts timeouts. The write that opens the session may take seconds,
// and there is no lease yet that could run out during the wait.
func (l *Link) patience() time.Duration {
	rounds := l.timeouts / eagerAttempts
	if l.hello.Session == 0 {
		rounds *= 2
	}
	return max(l.interval(), 100*time.Millisecond) << min(rounds, 2)
}

// helloPatience returns how long the Link waits for a Welcome, which is
// normally l.patience(). If the Link is opening a new session and has had
// repeated timeouts, it waits four times as long. On busy hosts, the write that
// opens the session can need that much time.
func (l *Link) helloPatience() time.Duration {
	if l.hello.Session == 0 && l.timeouts >= 2*eagerAttempts {
		return 4 * l.patience()
	}
	return l.patience()
}

// withPatience returns a context with the timeout d for one step of a
// connection attempt. It also returns a function that the caller must call when
// the step has finished. That function cancels the context and, if the step has
// timed out, increments l.timeouts.
func (l *Link) withPatience(ctx context.Context, d time.Duration) (_ context.Context, done func()) {
	began := time.Now()
	ctx, cancel := context.WithTimeoutCause(ctx, d, errSilent)
	return ctx, func() {
		cancel()
		if time.Since(began) >= d { // a dial can notice its deadline before ctx does
			l.timeouts++
		}
	}
}

// greet makes one attempt to connect to the next address and complete the
// handshake.
func (l *Link) greet(ctx context.Context) (c *Conn, w Welcome, sent time.Time, err error) {
	if err := l.prepare(ctx); err != nil {
		return nil, w, sent, err
	}
	l.mu.Lock()
	l.hello.Ensemble, l.hello.Seen = l.ensemble.ID, max(l.zxid, l.newestEvent)
	l.mu.Unlock()
	hello := l.hello
	hello.Digests = slices.Concat(hello.Digests, l.digests)
	return l.sendHello(ctx, hello)
}

// prepare gets the address and the credentials for the next connection attempt.
// Looking them up can be slow. When an existing session reconnects, the Link
// can fall back on the addresses and credentials that it has used before.
// During the first few attempts to reconnect, prepare therefore waits only
// briefly for the lookups.
func (l *Link) prepare(ctx context.Context) error {
	patience := l.patience()
	if l.hello.Session != 0 && l.failures <= eagerAttempts {
		patience /= 4
	}
	discovering, done := l.withPatience(ctx, patience)
	err := l.members.advance(discovering)
	done()
	if err != nil || l.members.Auth == nil {
		return err
	}
	if l.hello.Session == 0 { // there are no earlier credentials to use instead
		patience = max(patience, sourcePatience)
	}
	asking, done := l.withPatience(ctx, patience)
	defer done()
	digests, err := l.freshDigests(asking)
	switch {
	case err == nil:
		l.digests = digests
	case l.hello.Session == 0:
		return fmt.Errorf("get credentials: %w", err)
	case ctx.Err() == nil:
		l.home.warn(&l.home.unprovided, "cannot get new credentials, so the last ones are used", "err", err)
	}
	return nil
}

func (l *Link) freshDigests(ctx context.Context) ([]string, error) {
	auth, err := l.members.Auth(ctx)
	if err != nil {
		return nil, err
	}
	hello := l.hello
	hello.Digests = slices.Clone(hello.Digests)
	if err := hello.addDigests("", auth); err != nil {
		return nil, err
	}
	return hello.Digests[len(l.hello.Digests):], nil
}

func (l *Link) sendHello(ctx context.Context, hello Hello) (c *Conn, w Welcome, sent time.Time, err error) {
	ctx, done := l.withPatience(ctx, l.helloPatience())
	defer done()
	dialing, cancel := context.WithTimeoutCause(ctx, l.patience(), errSilent)
	defer cancel()
	dialing, remembered := socket.Trace(dialing)
	nc, err := l.members.Dial(dialing, l.members.last)
	l.members.remembered = remembered()
	if err != nil {
		return nil, w, sent, fmt.Errorf("%s: %w", l.members.last, err)
	}
	c = NewConn(nc)
	keep := context.AfterFunc(ctx, c.Abort)
	if l.hello.Session != 0 {
		l.owner.Renewing()
	}
	sent = time.Now()
	c.Send(&hello)
	b, err := c.Read(MaxHello)
	if err == nil {
		w, err = ReadWelcome(b)
	}
	if !keep() {
		err = context.Cause(ctx)
	}
	if err != nil {
		c.Close()
		return nil, w, sent, fmt.Errorf("%s gave no session: %w", l.members.last, err)
	}
	return c, w, sent, nil
}

var errSilent = errors.New("the member does not answer")
