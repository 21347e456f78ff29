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

// peerLog logs failures without repeating itself.
type peerLog struct {
	log     *slog.Logger
	mu      sync.Mutex
	entries map[logKey]*peerLogEntry
}

// logKey is who a complaint is about: a member we call, or one that calls us.
type logKey struct {
	id     string
	caller bool
}

type peerLogEntry struct {
	what  string    // empty if all is well
	at    time.Time // of the last line logged
	since time.Time // unreachable; zero if not
	err   error     // why it could not be reached last; nil if it was
}

const (
	// unreachableAfter is how long a member may be unreachable before anybody is told:
	// one that restarts is back by then, and so is an ensemble that stops as a
	// whole.
	unreachableAfter = 5 * time.Second

	logInterval   = 10 * time.Second
	maxLogEntries = 256 // about so many; strangers may make up names
)

// failed logs that something is wrong with someone: at the level given when it
// is something new, else for debugging, and in any case at most once in 10 s.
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

// Unreached says why members could not be reached last, in the order of their ids; "" if all that were called were reached.
func (n *Net) Unreached() string {
	n.log.mu.Lock()
	defer n.log.mu.Unlock()
	var list []string
	for key, was := range n.log.entries {
		if was.err != nil && !key.caller {
			list = append(list, key.id+": "+was.err.Error())
		}
	}
	slices.Sort(list)
	return strings.Join(list, "; ")
}

// unreachable is failed for a member that is known and cannot be reached.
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

// recovered notes that all is well with someone.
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
		c.log.Info("peer is back", "peer", key.id)
	}
}
