// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

// peerLog logs failures to communicate with peers, and limits how often it does
// so for each peer.
type peerLog struct {
	log     *slog.Logger
	mu      sync.Mutex
	entries map[logKey]*peerLogEntry
}

// logKey identifies a peer and a direction. caller is true if the peer calls
// this member, and false if this member calls the peer.
type logKey struct {
	id     string
	caller bool
}

type peerLogEntry struct {
	what  string    // the last message logged; empty if there is no problem
	at    time.Time // when the last message was logged
	since time.Time // when the peer became unreachable; zero if it is reachable
	err   error     // why the last dial failed; nil if it succeeded
}

const (
	// unreachableAfter is how long a peer must be unreachable before a warning
	// is logged. The delay avoids warnings for ordinary restarts, and for the
	// shutdown of a whole ensemble.
	unreachableAfter = 5 * time.Second

	logInterval   = 10 * time.Second
	maxLogEntries = 256 // bounds memory, because unknown peers can announce arbitrary IDs
)

// failed logs a problem with a peer, at most once per logInterval. It logs a
// new problem at the given level, and a repeated problem at debug level.
func (c *peerLog) failed(level slog.Level, key logKey, what string, err error) {
	c.mu.Lock()
	was := c.entryLocked(key)
	quiet := !was.at.IsZero() && time.Since(was.at) < logInterval
	if was.what == what {
		level = slog.LevelDebug
	}
	if !quiet {
		was.what, was.at = what, time.Now()
	}
	c.mu.Unlock()
	if !quiet {
		c.log.Log(context.Background(), level, what, "peer", key.id, "err", err)
	}
}

// recordError remembers why a member could not be reached.
func (c *peerLog) recordError(key logKey, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entryLocked(key).err = err
}

// errors returns the last dial error of each member that could not be reached,
// by member ID.
func (c *peerLog) errors() map[string]error {
	c.mu.Lock()
	defer c.mu.Unlock()
	errs := map[string]error{}
	for key, was := range c.entries {
		if was.err != nil && !key.caller {
			errs[key.id] = was.err
		}
	}
	return errs
}

// forget discards the record of this member's calls to the member id.
func (c *peerLog) forget(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.entries, logKey{id: id})
}

// Unreached returns a text that lists each unreachable member with its last
// dial error, sorted by member ID. It returns "" if every member that was
// called has been reached.
func (n *Net) Unreached() string {
	var list []string
	for id, err := range n.log.errors() {
		list = append(list, id+": "+err.Error())
	}
	slices.Sort(list)
	return strings.Join(list, "; ")
}

// unreachable records that a member that was reached before cannot be reached
// now. Once that has lasted for unreachableAfter, it logs a warning through
// failed.
func (c *peerLog) unreachable(key logKey, err error) {
	c.mu.Lock()
	was := c.entryLocked(key)
	if was.since.IsZero() {
		was.since = time.Now()
	}
	early := time.Since(was.since) < unreachableAfter
	c.mu.Unlock()
	if !early {
		c.failed(slog.LevelWarn, key, "cannot reach peer", err)
	}
}

func (c *peerLog) entryLocked(key logKey) *peerLogEntry {
	was := c.entries[key]
	if was == nil {
		if len(c.entries) >= maxLogEntries {
			clear(c.entries)
		}
		was = new(peerLogEntry)
		c.entries[key] = was
	}
	return was
}

// recovered records that a peer works again.
func (c *peerLog) recovered(key logKey) {
	c.mu.Lock()
	was := c.entries[key]
	changed := was != nil && was.what != ""
	if changed {
		was.what = ""
	}
	if was != nil {
		was.since, was.err = time.Time{}, nil
	}
	c.mu.Unlock()
	if changed {
		c.log.Info("peer is reachable again", "peer", key.id)
	}
}
