// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// closeWhileStopping closes sessions of a member that stops at a random moment.
// If Close succeeds, the session's znode is gone on every member.
func (e *memberRun) closeWhileStopping() error {
	ctx, cancel := context.WithTimeout(e.whole, 30*time.Second)
	defer cancel()
	l, err := e.leader()
	if err != nil {
		return err
	}
	i := e.any(e.others(l))
	e.h.note("%s stops, and its sessions are closed", zktest.Name(i))
	sessions := map[string]*zk.Session{}
	for n := range 8 {
		s, err := e.c.Member(i).NewSession(ctx, zk.SessionConfig{Timeout: 20 * time.Second})
		if err != nil {
			return err
		}
		path := fmt.Sprintf("/held-%d-%d", e.c.Len(), n)
		if _, err := s.Create(ctx, path, nil, zk.Ephemeral); err != nil {
			return err
		}
		sessions[path] = s
	}
	stopped := make(chan error, 1)
	time.AfterFunc(e.upTo(5*time.Millisecond), func() { stopped <- e.c.Crash(i) })
	over := map[string]bool{}
	for path, s := range sessions {
		over[path] = s.Close() == nil
		sleep(ctx, time.Millisecond)
	}
	if err := <-stopped; err != nil {
		return err
	}
	return e.on(l, func(ctx context.Context, s *zk.Session) error {
		for path, gone := range over {
			_, there, err := s.Exists(ctx, path, zk.Linearizable)
			if err != nil {
				return err
			}
			if there && gone {
				return fmt.Errorf("a session is over, and %s is there", path)
			}
		}
		return nil
	})
}

// leaveThroughItself has the leader removed through itself: it returns the
// resulting configuration.
func (e *memberRun) leaveThroughItself() error {
	i, err := e.leader()
	if err != nil {
		return err
	}
	name := zktest.Name(i)
	e.h.note("%s is removed through itself", name)
	ctx, cancel := context.WithTimeout(e.whole, 30*time.Second)
	defer cancel()
	s, err := e.c.Member(i).NewSession(ctx, zk.SessionConfig{})
	if err != nil {
		return err
	}
	e.leaves(i)
	if err := e.c.Member(i).RemoveMember(ctx, name); err != nil {
		return fmt.Errorf("%s removes itself: %w", name, err)
	}
	text, _, err := s.GetString(ctx, "/zookeeper/config")
	if err != nil {
		return err
	}
	if strings.Contains(text, "server."+name+"=") {
		return fmt.Errorf("%s has removed itself, and the configuration is %q", name, text)
	}
	return e.c.Crash(i)
}
