// SPDX-License-Identifier: Apache-2.0

package zkhttp_test

import (
	"errors"
	"testing"

	"github.com/zk/zk/recipes"
)

func TestInstanceWithoutAnAddressOrAPortIsSkipped(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		for _, in := range []recipes.Instance[struct{}]{{Port: 8080}, {Address: "a"}, {Address: "a", TLS: 443}} {
			in.Name, in.Enabled = "search", true
			_, err := f.Servers.Register(f.Ctx, in)
			must(t, err)
		}
		for range 3 {
			if _, err := f.Call(); !errors.Is(err, recipes.ErrNoInstance) {
				t.Errorf("got %v, want %v", err, recipes.ErrNoInstance)
			}
		}
		f.start("a")
		f.start("b")
		f.Spread("a", "b")
	})
}
