// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"errors"
	"log/slog"
	"net/http/httptest"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/zktest"
)

// The console of the last member shows what a recovery costs, and carries it out
// once the operator has confirmed that the others have stopped.
func TestConsoleRecoversQuorum(t *testing.T) {
	t.Parallel()
	c, err := zktest.Open(t.Context(), 3, zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	m := c.Member(2)
	server := httptest.NewServer(&admin.Handler{Member: m, Auth: admin.Local(admin.Operate)})
	t.Cleanup(server.Close)
	if err := errors.Join(c.Crash(0), c.Crash(1)); err != nil {
		t.Fatal(err)
	}
	for role := range m.Roles(t.Context()) {
		if role.Leader == "" {
			break
		}
	}
	b := browse(t, server.URL+"/")
	b.open("#/members")
	b.shows(".bar button.danger:not([hidden])", "Recover the quorum")
	b.do(chromedp.Click(".bar button.danger", chromedp.ByQuery))
	b.shows("dialog", "Writes after zxid 0x")
	b.shows("dialog", "not just partitioned: m0, m1")
	b.shows("dialog", "a longer timeout than you enter")
	b.screenshot("recovery")
	b.do(chromedp.Click("dialog button.danger", chromedp.ByQuery))
	if !eval[bool](b, `!!document.querySelector("dialog[open]")`) {
		t.Fatal("the dialog does not wait for the confirmation")
	}
	b.do(chromedp.Click("dialog [name=stopped]", chromedp.ByQuery), chromedp.Click("dialog button.danger", chromedp.ByQuery))
	b.shows(".members .note", "no session can open for about 1 min")
	b.until(`document.querySelectorAll(".member").length === 1`)
	b.open("#/")
	b.shows(".hero.bad", "no session can open for about 1 min")
	b.fits("recovered")
	if err := m.Ready(t.Context()); err != nil {
		t.Error(err)
	}
}
