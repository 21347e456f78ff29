// SPDX-License-Identifier: Apache-2.0

// Package savings is the service that docs/shards.md describes, for the simulator
// and for real processes. It keeps accounts in memory, reads each on first use,
// and saves them when their shard stops. Its [Database] checks that no confirmed
// deposit is lost, unless its owner has crashed or lost its lock.
package savings

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Service is one instance.
type Service struct {
	*recipes.Partitioner
	Query func(context.Context, *recipes.Held, Query) (Account, error) // reaches the Database

	mu     sync.Mutex
	shards map[string]map[string]Account // by shard and user
}

// Account lists the IDs of a user's deposits.
type Account []int64

// Receipt confirms a deposit.
type Receipt struct {
	User  string
	ID    int64
	Token zk.Token // of the lock under which it was made
}

// Run serves shards until ctx is canceled.
func (s *Service) Run(ctx context.Context) error {
	s.shards = map[string]map[string]Account{}
	s.Retry = &recipes.Backoff{Base: time.Second, Max: 5 * time.Second}
	s.Load = s.load
	return s.Partitioner.Run(ctx, func(ctx context.Context, shard string, h *recipes.Held) error {
		defer func() {
			if !h.Valid() {
				s.Query(context.WithoutCancel(ctx), h, Query{Token: h.Token(), Lost: true})
			}
		}()
		<-ctx.Done()
		for {
			saving, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
			err := s.save(saving, shard, h)
			cancel()
			if err == nil || !h.Valid() {
				return err
			}
			time.Sleep(time.Second)
		}
	})
}

func (s *Service) load(ctx context.Context, shard string, h *recipes.Held) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	_, err := s.Query(ctx, h, Query{Token: h.Token()})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shards[shard] = map[string]Account{}
	return err
}

func (s *Service) save(ctx context.Context, shard string, h *recipes.Held) error {
	q := Query{Token: h.Token(), Write: map[string]Account{}}
	s.mu.Lock()
	for user, account := range s.shards[shard] {
		q.Write[user] = slices.Clone(account)
	}
	s.mu.Unlock()
	_, err := s.Query(ctx, h, q)
	return err
}

// Deposit serves a request that has reached this instance. Like a slow upload, it
// first takes the given time, whatever happens to its context.
func (s *Service) Deposit(ctx context.Context, user string, id int64, takes time.Duration) (r Receipt, err error) {
	err = s.Do(ctx, user, func(ctx context.Context, shard string, h *recipes.Held) error {
		if err := s.open(ctx, shard, user, h); err != nil {
			return err
		}
		time.Sleep(takes)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.shards[shard][user] = append(s.shards[shard][user], id)
		r = Receipt{user, id, h.Token()}
		return nil
	})
	return r, err
}

// open reads a user's account on first use.
func (s *Service) open(ctx context.Context, shard, user string, h *recipes.Held) error {
	s.mu.Lock()
	_, known := s.shards[shard][user]
	s.mu.Unlock()
	if known {
		return nil
	}
	account, err := s.Query(ctx, h, Query{Token: h.Token(), Read: user})
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, known = s.shards[shard][user]; !known && err == nil {
		s.shards[shard][user] = account
	}
	return err
}
