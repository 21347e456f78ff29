// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"context"
	"sync/atomic"
)

type rememberedKey struct{}

// Trace returns a context to use for one connection attempt, and a function
// that reports whether that attempt went to a remembered address. An address is
// remembered if the client has learned it earlier, for example from a DNS
// lookup or from a member, but no current lookup confirms it.
//
// A caller needs to know this when its connection is rejected. If the address
// was only remembered, it may belong to another ensemble by now. The rejection
// then does not show that the client's own ensemble would reject the client.
func Trace(ctx context.Context) (_ context.Context, remembered func() bool) {
	noted := new(atomic.Bool)
	return context.WithValue(ctx, rememberedKey{}, noted), noted.Load
}

// NoteRemembered records that the connection attempt with ctx goes to a
// remembered address, which is one that the client has learned earlier and that
// no current lookup confirms. It does nothing unless ctx comes from [Trace].
func NoteRemembered(ctx context.Context) {
	if noted, ok := ctx.Value(rememberedKey{}).(*atomic.Bool); ok {
		noted.Store(true)
	}
}
