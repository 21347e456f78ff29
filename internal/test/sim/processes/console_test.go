// SPDX-License-Identifier: Apache-2.0

package processes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testsize"
)

// pageTime makes a request of the console, and returns the time that the
// response reports.
func (m *member) pageTime(ctx context.Context, route string) (time.Time, error) {
	r, err := http.NewRequestWithContext(ctx, "GET", "http://"+m.Console+"/api/v1/"+route, nil)
	if err != nil {
		return time.Time{}, err
	}
	r.Close = true
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return time.Time{}, err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return time.Time{}, fmt.Errorf("GET %s: %s", route, answer.Status)
	}
	var page struct{ Now time.Time }
	err = json.NewDecoder(answer.Body).Decode(&page)
	return page.Now, err
}

// keepConsoleOpen repeats the requests of a tab that shows the recipes, until
// ctx is done. It signals on waited when a running member has left one of them
// unanswered.
func (m *member) keepConsoleOpen(ctx context.Context, waited chan<- struct{}) {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for ; ctx.Err() == nil; <-tick.C {
		if _, err := m.pageTime(ctx, "status"); err != nil {
			continue
		}
		patience, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		now, err := m.pageTime(patience, "recipes/")
		cancel()
		if err == nil && time.Until(now).Abs() > time.Minute {
			m.tb.Errorf("the console of %s shows the time %v, want about %v", m.ID, now, time.Now())
			return
		}
		if errors.Is(err, context.DeadlineExceeded) {
			select {
			case waited <- struct{}{}:
			default:
			}
		}
	}
}

func TestOpenConsoleSurvivesARestartOfAllMembers(t *testing.T) {
	testsize.SkipByDefault(t, "it holds two elections in real time")
	t.Parallel()
	all := startThree(t, false)
	ctx, closeTab := context.WithCancel(t.Context())
	var tab sync.WaitGroup
	defer tab.Wait()
	defer closeTab()
	first, waited := all[0], make(chan struct{})
	tab.Go(func() { first.keepConsoleOpen(ctx, waited) })

	for _, m := range all {
		m.process.Kill()
	}
	first.start(memberCommand(first.settings))
	first.do("open")
	<-waited
	for _, m := range all[1:] {
		m.start(memberCommand(m.settings))
	}
	doAll(all, "ready")
	now, err := first.pageTime(ctx, "recipes/")
	if err != nil || time.Until(now).Abs() > time.Minute {
		t.Fatalf("the time is %v, %v; want about %v", now, err, time.Now())
	}
	first.do("delay /jobs")
}
