// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// With OldCodes, a client of ZooKeeper 3.3's time gets a code that is in its table,
// whatever a request fails with (WP-29).
func TestEveryCodeHasAStandInThatAllClientsKnow(t *testing.T) {
	known := []zk.Code{-1, -2, -3, -4, -5, -6, -7, -8, -100, -101, -102, -103, -108, -110, -111, -112, -114, -115}
	// These answer only reconfig, a read-only client, or a request about watches that
	// came with the code. Nothing returns the last one.
	byRequest := []zk.Code{
		zk.ErrNoQuorumForConfig, zk.ErrReconfigInProgress, zk.ErrNotReadOnly, zk.ErrNoWatch, zk.ErrRequestTimeout,
	}
	for code := zk.Code(-1); code > -2000; code-- {
		if strings.HasPrefix(code.Error(), "code ") || closesSilently(code) || slices.Contains(byRequest, code) {
			continue
		}
		if shown := (&request{codes: OldCodes}).visible(code); !slices.Contains(known, shown) {
			t.Errorf("%v is sent as %d, want one of %v", code, shown, known)
		}
	}
}

// limited returns the address of a server on which little fits.
func limited(t *testing.T, s *Server) string {
	s.Member = member(t, zk.Config{MaxDataBytes: 10_000, MaxValueSize: 30_000, MaxEphemerals: 1})
	s.Limits.Watches = 1
	return serve(t, s)
}

// Client has the exact error and its reason, whichever code the others get.
func TestClientGetsExactRefusals(t *testing.T) {
	for _, codes := range []ErrorCodes{ZooKeeperCodes, OldCodes, ExactCodes} {
		ctx := t.Context()
		c, err := Dial(ctx, ClientConfig{Servers: []string{limited(t, &Server{ErrorCodes: codes})}})
		must(t, err)
		defer c.Close()
		want := func(err error, code, cause zk.Code, text string) {
			t.Helper()
			if zk.CodeOf(err) != code || !errors.Is(err, cause) || !strings.Contains(err.Error(), text) {
				t.Errorf("got %v; want %d with %d and %q", err, code, cause, text)
			}
		}
		_, err = c.Create(ctx, "/a", nil, zk.Ephemeral)
		must(t, err)
		_, _, _, err = c.GetW(ctx, "/a")
		must(t, err)

		_, err = c.Create(ctx, "/b", make([]byte, 20_000), zk.Persistent)
		want(err, zk.ErrQuotaExceeded, zk.ErrNoSpace, "create /b: no space: the tree takes")
		_, err = c.Txn(ctx, OpCheck("/", zk.AnyVersion), OpSet("/", make([]byte, 20_000), zk.AnyVersion))
		want(err, zk.ErrQuotaExceeded, zk.ErrNoSpace, "its size limit is 10000")
		_, err = c.Set(ctx, "/", make([]byte, 40_000), zk.AnyVersion)
		want(err, zk.ErrBadArguments, zk.ErrTooLarge, "Config.MaxValueSize")
		_, _, _, err = c.GetW(ctx, "/")
		want(err, zk.ErrThrottled, zk.ErrLimitReached, "limit reached: watches of one session")
		_, _, err = c.Reconfig(ctx, nil, []string{"1"}, nil, -1)
		want(err, zk.ErrReconfigDisabled, zk.ErrReconfigDisabled, "reconfiguration disabled")
		_, err = c.Txn(ctx, OpCheck("/", zk.AnyVersion), OpCreate("/b", nil, zk.Ephemeral))
		want(err, zk.ErrThrottled, zk.ErrLimitReached, "operation 1: create /b: limit reached: ephemerals of one session")
	}
}

// A client that has shown that it knows ZooKeeper's recent codes gets them, as
// earlier releases of zkctl do when they restore a backup.
func TestRecentClientGetsZooKeepersCodes(t *testing.T) {
	c := open(t, limited(t, &Server{}))
	large := setBody("/", strings.Repeat("x", 20_000), zk.AnyVersion)
	c.want(zk.ErrBadArguments, zkproto.OpSetData, large)
	c.want(0, zkproto.OpMultiRead, zkproto.MultiEnd.Append(nil))
	c.want(zk.ErrQuotaExceeded, zkproto.OpSetData, large)
}

// A client that hangs up on one of ZooKeeper's recent codes may not know it. The log
// names the cure for that client alone.
func TestLogNamesTheCureForAnUnknownCode(t *testing.T) {
	var log lockedBuffer
	s := &Server{Logger: slog.New(slog.NewTextHandler(&log, nil))}
	addr := limited(t, s)
	reconfig := reconfigBody("", "1", "", -1)

	goesOn, atOwnLimit, hangsUp := open(t, addr), open(t, addr), open(t, addr)
	goesOn.want(zk.ErrReconfigDisabled, zkproto.OpReconfig, reconfig)
	goesOn.want(0, zkproto.OpSetData, setBody("/", "", zk.AnyVersion))
	atOwnLimit.want(zk.ErrBadArguments, zkproto.OpSetData, setBody("/", strings.Repeat("x", 20_000), zk.AnyVersion))
	hangsUp.want(zk.ErrReconfigDisabled, zkproto.OpReconfig, reconfig)
	for _, c := range []*rawClient{goesOn, atOwnLimit, hangsUp} {
		c.nc.Close()
	}
	must(t, s.Close())
	if strings.Count(log.String(), "--error-codes old") != 1 || !strings.Contains(log.String(), "after code -123") {
		t.Errorf("logged:\n%s\nwant one hint at --error-codes old, after code -123", log.String())
	}
}
