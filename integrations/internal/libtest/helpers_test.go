// SPDX-License-Identifier: Apache-2.0

package libtest

import (
	"context"
	"fmt"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/adaptertest"
)

var must, wantErr = testkit.Must, adaptertest.WantErr

// ensemble has three members, and an instance for each.
type ensemble struct {
	*adaptertest.Ensemble
	instances [3]zk.SessionSource
}

func onMembersAndClients(t *testing.T, fn func(t *testing.T, ctx context.Context, e ensemble)) {
	adaptertest.Run(t, 3, func(all *adaptertest.Ensemble) {
		e := ensemble{Ensemble: all}
		for i := range e.instances {
			e.instances[i] = e.Instance(fmt.Sprint("client", i), i)
		}
		fn(e.T, e.Ctx, e)
	})
}
