// SPDX-License-Identifier: Apache-2.0

package savings

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/zk/zk"
)

// Query is one call of the Database. With only a Token, it just needs an answer.
type Query struct {
	Token zk.Token
	Read  string             // the user whose account is wanted
	Write map[string]Account // by user; not nil for a shard's save
	Lost  bool               // tells the check that the lock was lost before the save had ended
}

// Health says how the Database answers.
type Health int

// These are the kinds of Health.
const (
	Up Health = iota
	Failing
	Hanging
)

// ErrFenced rejects the read of an account that a higher token has used.
var ErrFenced = errors.New("the account has a newer owner")

// Database stores the accounts, each with a fence, and knows which deposits were
// confirmed. It is safe for concurrent use.
type Database struct {
	mu       sync.Mutex
	health   Health
	accounts map[string]Account
	fences   map[string]zk.Token
	saved    map[zk.Token]bool
	lost     map[zk.Token]bool
	receipts []Receipt
}

// NewDatabase returns an empty Database that is Up.
func NewDatabase() *Database {
	return &Database{
		accounts: map[string]Account{}, fences: map[string]zk.Token{},
		saved: map[zk.Token]bool{}, lost: map[zk.Token]bool{},
	}
}

// Set changes how the Database answers further queries.
func (d *Database) Set(h Health) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.health = h
}

// Query runs q. A write leaves out the accounts that a higher token has used.
func (d *Database) Query(ctx context.Context, q Query) (Account, error) {
	d.mu.Lock()
	if d.health == Hanging && !q.Lost {
		d.mu.Unlock()
		<-ctx.Done()
		return nil, ctx.Err()
	}
	defer d.mu.Unlock()
	switch {
	case q.Lost:
		d.lost[q.Token] = true
	case d.health == Failing:
		return nil, errors.New("the database is down")
	case q.Write != nil:
		d.saved[q.Token] = true
		for user, account := range q.Write {
			if q.Token >= d.fences[user] {
				d.accounts[user] = account
			}
		}
	case q.Read != "":
		if q.Token < d.fences[q.Read] {
			return nil, ErrFenced
		}
		d.fences[q.Read] = q.Token
		return slices.Clone(d.accounts[q.Read]), nil
	}
	return nil, nil
}

// Confirm records that a user has got r.
func (d *Database) Confirm(r Receipt) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.receipts = append(d.receipts, r)
}

// Crashed records that the holder of a lock has crashed.
func (d *Database) Crashed(lock zk.Token) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lost[lock] = !d.saved[lock]
}

// Check returns how many deposits were confirmed, and how many of them were lost
// with a lock or in a crash. It fails if another one is missing, or if one is
// stored twice. All instances must have stopped.
func (d *Database) Check() (confirmed, excused int, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	stored := map[int64]int{}
	for _, account := range d.accounts {
		for _, id := range account {
			stored[id]++
		}
	}
	var wrong []Receipt
	for _, r := range d.receipts {
		if n := stored[r.ID]; n == 0 && d.lost[r.Token] {
			excused++
		} else if n != 1 {
			wrong = append(wrong, r)
		}
	}
	if len(wrong) > 0 {
		err = fmt.Errorf("%d of %d confirmed deposits are not stored exactly once: %+v is stored %d times",
			len(wrong), len(d.receipts), wrong[0], stored[wrong[0].ID])
	}
	return len(d.receipts), excused, err
}
