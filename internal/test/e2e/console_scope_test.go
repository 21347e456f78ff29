// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"testing"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/recipes"
)

// No page of a dead-letter queue offers a setting, because no job runs there.
func TestConsoleOffersNoSettingsForDeadLetters(t *testing.T) {
	t.Parallel()
	h := openHooks(t)
	h.bury("acme", "acme", "globex")
	const settings = "[data-pause], [data-limit], [data-limit-each], [data-pause-tenant], [data-limit-tenant], [data-delete-tenant]"

	h.open("/write/#/queues/hooks?tenant=acme")
	h.shows("[data-dead-letters]", "2 dead letters of the tenant acme")
	h.shows(".empty", "No job of this tenant is waiting, scheduled or running.")
	h.lacks(".empty", "must match")
	h.fits("tenant-only-dead-letters")
	h.click("[data-dead-letters] a")
	h.shows(".tenant [data-redrive-all]", "Redrive its 2 dead letters")
	h.shows(".tenant [data-purge]", "Purge its 2 dead letters")
	h.offersNo(settings)
	h.fits("dead-letters-of-tenant")
	h.click(".tenant [data-sources] a")
	h.until(`document.querySelector("h1").innerText === "/hooks"`)
	h.shows(".tenant [data-pause-tenant]", "Pause")

	h.open("/write/#/queues/hooks-dead?tenant=acme&status=waiting")
	h.click("[data-sources] a")
	h.shows("[data-sources] a.path", "/hooks")

	must(h.dead.Enqueue(t.Context(), "stray", recipes.EnqueueOptions{Tenant: "acme"}))(t)
	h.open("/write/#/queues/hooks-dead")
	h.rows(4)
	h.offersNo(settings)
	testkit.Must(t, h.dead.Tenant("acme").SetPaused(t.Context(), true))
	h.click(".tabs a")
	h.shows("[data-sources]", "/hooks")
	h.offersNo(settings)
	h.fits("dead-letter-tenants")
	h.click("[data-resume-tenant]") // a setting can still be undone
	h.gone("[data-resume-tenant]")

	h.open("/write/#/queues/hooks-dead?tenant=globex")
	must(h.dead.Tenant("acme").Cancel(t.Context()))(t)
	h.click("[data-purge]")
	h.confirm()
	h.shows(".summary", "Whole queue: 0 jobs")
	h.offersNo(settings)
	h.reload()
	h.shows(".note", "No job or worker is at this path")
	h.shows(".tenant", "0 jobs")
	h.offersNo(settings)

	h.add("acme", 1, 0)
	h.open("/write/#/queues/hooks?tenant=globex")
	h.click("[data-delete-tenant]")
	h.shows(".toast.bad", "Nothing was deleted")
}

func TestConsoleCountsTheSourcesOfDeadLetters(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	h := openHooks(t)
	mail := h
	mail.q = recipes.NewQueue[string](h.q.Session, "/mail")
	h.bury("acme", "acme", "acme", "globex")
	mail.bury("acme", "acme")
	testkit.Must(t, mail.q.Tenant("acme").SetPaused(ctx, true))

	h.open("/write/#/queues/hooks?tenant=acme")
	h.shows("[data-dead-letters]", "3 dead letters")
	h.click("[data-dead-letters] a")
	for _, button := range []string{"[data-purge]", "[data-redrive-all]"} {
		h.click(button)
		h.shows("dialog h2", "all 5 dead letters of the tenant acme")
		h.shows("dialog [data-sources]", "Dead letters of 2 queues: /hooks (3), /mail (2)")
		h.dismiss()
	}
	h.click("[data-redrive-all]")
	h.shows("dialog .notes", "The tenant acme is paused, so its jobs do not start in /mail.")
	h.fits("redrive-two-sources")
	h.fill("[name=to]", "/hooks")
	h.lacks("dialog", "is paused")
	h.dismiss()

	must(h.dead.Enqueue(ctx, "stray", recipes.EnqueueOptions{Tenant: "acme"}))(t)
	h.open("/write/#/queues/hooks?tenant=acme")
	h.click("[data-delete-tenant]")
	h.shows("dialog", "3 dead letters and 1 other job in /hooks-dead")
	h.confirm()
	wantJobs(t, h.dead, "globex", "acme", "acme")
}

func TestConsoleShowsWhatATenantInherits(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	h := openHooks(t)
	h.add("acme", 1, 0)
	h.add("globex", 1, 0)
	testkit.Must(t, h.q.SetTenantLimit(ctx, 3))
	testkit.Must(t, h.q.Tenant("globex").SetLimit(ctx, 3))
	testkit.Must(t, h.q.SetPaused(ctx, true))

	h.open("/write/#/queues/hooks?view=tenants")
	h.shows(".summary .note", "The whole queue is paused")
	h.shows("[data-key=acme] .chip", "limit 3, inherited")
	h.lacks("[data-key=globex] .chip", "inherited")
	h.fits("tenants-inherited")
	for _, tenant := range []string{"acme", "globex"} {
		h.click("[data-key=" + tenant + "] [data-limit-tenant]")
		h.shows("dialog", "which is now 3")
		h.confirm()
	}
	testkit.Must(t, h.q.SetTenantLimit(ctx, 5))
	if acme, globex := h.stats("acme").Limit, h.stats("globex").Limit; acme != 5 || globex != 3 {
		t.Errorf("the limits are %d and %d, want the queue's 5 and the tenant's own 3", acme, globex)
	}

	h.click("[data-limit-each]")
	h.fill("dialog input", "1e23")
	h.until(`document.querySelector("dialog input").validity.rangeOverflow`)
}
