// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	gozk "github.com/go-zookeeper/zk"

	"github.com/zk/zk/recipes"
)

// participant is a session that has double barriers.
type participant interface {
	// barrier returns a function that enters and leaves the next round. Each round
	// has its own path, because ZooKeeper's recipe cannot tell rounds apart.
	barrier(path string, size int) func() error
}

func roundPath(path string, round int) string { return fmt.Sprint(path, "-", round) }

func (s *inside) barrier(path string, size int) func() error {
	round := 0
	return func() error {
		m, err := recipes.NewDoubleBarrier(s.s, roundPath(path, round), size).Enter(s.ctx)
		if err != nil {
			return err
		}
		round++
		return m.Leave(s.ctx)
	}
}

// barrier is the recipe in ZooKeeper's documentation.
func (s *client) barrier(path string, size int) func() error {
	round, name := 0, rand.Text()
	s.create(roundPath(path, 0)) // another caller may have been first
	return func() error {
		dir := roundPath(path, round)
		round++
		began, err := s.enter(dir, name, size)
		if began {
			err = s.create(roundPath(path, round))
		}
		if err != nil {
			return err
		}
		return s.leave(dir, name)
	}
}

// enter also reports whether this participant has begun the round.
func (s *client) enter(dir, name string, size int) (began bool, err error) {
	_, _, ready, err := s.c.ExistsW(dir + "/ready")
	if err != nil {
		return false, err
	}
	if _, err := s.c.Create(dir+"/"+name, nil, gozk.FlagEphemeral, openACL); err != nil {
		return false, err
	}
	names, _, err := s.c.Children(dir)
	if err != nil {
		return false, err
	}
	if len(names) < size {
		return false, (<-ready).Err
	}
	if err = s.create(dir + "/ready"); errors.Is(err, gozk.ErrNodeExists) {
		return false, nil
	}
	return err == nil, err
}

func (s *client) leave(dir, name string) error {
	for inside := true; ; {
		names, _, err := s.c.Children(dir)
		names = slices.DeleteFunc(names, func(name string) bool { return name == "ready" })
		if err != nil || len(names) == 0 {
			return err
		}
		other := slices.Min(names)
		switch {
		case other == name && len(names) == 1:
			return s.c.Delete(dir+"/"+name, -1)
		case other == name:
			other = slices.Max(names)
		case inside:
			if err := s.c.Delete(dir+"/"+name, -1); err != nil {
				return err
			}
			inside = false
		}
		there, _, gone, err := s.c.ExistsW(dir + "/" + other)
		if there {
			err = (<-gone).Err
		}
		if err != nil {
			return err
		}
	}
}
