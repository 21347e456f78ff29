// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
)

// A request's context lasts as long as its parent, and has its own values. Yet
// many requests add only one child to a parent, and nothing stays after it.
func TestRouteContextsOutliveTheirRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type key struct{}
		var routes routeContexts
		parent, stop := context.WithCancel(t.Context())
		owner, successor := Owner{Item: "a", Token: 1}, Owner{Item: "a", Token: 2}
		first, _ := routes.context(context.WithValue(parent, key{}, 1), owner)
		second, cancel := routes.context(context.WithValue(parent, key{}, 2), owner)
		if first.Value(key{}) != 1 || second.Value(key{}) != 2 || first.Done() != second.Done() || first.Err() != nil {
			t.Errorf("values %v and %v, error %v, want 1, 2, no error and one Done channel", first.Value(key{}), second.Value(key{}), first.Err())
		}

		third, _ := routes.context(parent, successor)
		gone := errors.New("gone")
		cancel(gone)
		if context.Cause(first) != gone || third.Err() != nil {
			t.Errorf("the departed owner's request has %v, and its successor's %v, want %v and no error", context.Cause(first), third.Err(), gone)
		}

		stop()
		synctest.Wait()
		if third.Err() == nil || len(routes.live) > 0 {
			t.Errorf("after the parent: %v, and %d contexts are left, want an error and none", third.Err(), len(routes.live))
		}
	})
}
