// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"context"
	"sync/atomic"
)

type rememberedKey struct{}

// Trace returns the context for one attempt to connect, and a function that reports
// whether the attempt went to an address that only the client's memory vouches for.
// Another ensemble may have that address by now, so its refusal proves nothing.
func Trace(ctx context.Context) (_ context.Context, remembered func() bool) {
	noted := new(atomic.Bool)
	return context.WithValue(ctx, rememberedKey{}, noted), noted.Load
}

// NoteRemembered tells the [Trace] of ctx, if there is one, that the attempt goes
// to a remembered address.
func NoteRemembered(ctx context.Context) {
	if noted, ok := ctx.Value(rememberedKey{}).(*atomic.Bool); ok {
		noted.Store(true)
	}
}
