// SPDX-License-Identifier: Apache-2.0

// Package nocopy lets the ZooKeeper port read a znode's data without the copy
// that zk.Listener.Read makes for other callers. The port only appends the data
// to a reply, so the copy would be garbage immediately.
package nocopy

import "context"

// Context is a context that receives the data of a read. If zk.Listener.Read is
// called with a *Context, it stores the znode's data in Data. The slice that it
// returns is then empty, and only tells whether the data is null.
type Context struct {
	context.Context
	Data string
}
