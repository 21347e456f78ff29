// SPDX-License-Identifier: Apache-2.0

package session

import (
	"time"

	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// DefaultWatches is how many watches a session may have, unless its Config says
// otherwise.
const DefaultWatches = 1_000_000

// Config configures one session. See zk.SessionConfig for the meaning of its
// fields.
type Config struct {
	Timeout       time.Duration
	Name          string
	Caller        string
	Auth          []Auth
	External      bool
	Events        watch.Sink
	MaxEphemerals int
	MaxWatches    int
}

// Check rejects a Config that no member would accept.
func (c *Config) Check(op string) error {
	if len(c.Name) > state.MaxSessionName || c.MaxEphemerals < 0 || c.MaxWatches < 0 || c.Timeout < 0 {
		return zkerr.Reject(op, "", state.ErrBadArguments,
			"Name has more than 256 bytes, or Timeout, MaxEphemerals or MaxWatches is negative")
	}
	return nil
}

// Auth is a credential. It mirrors zk.Auth.
type Auth struct {
	Scheme string
	Cred   []byte
}

// Info describes a session. It mirrors zk.SessionInfo.
type Info struct {
	ID         state.SessionID
	Name       string
	Member     string
	Timeout    time.Duration
	Created    time.Time
	Ephemerals int
	Killed     bool
}

// Limits holds the limits that apply to one session. They come from the Max
// fields of zk.Config and zk.SessionConfig, and from zk.Config.WatchBuffer.
type Limits struct {
	Ephemerals, Watches, TxnOps, ValueSize, WatchBuffer int
}
