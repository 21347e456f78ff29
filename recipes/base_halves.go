// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"errors"

	"github.com/zk/zk"
)

// writeInHalves calls write with all items. If write fails with an error for
// which split returns true, writeInHalves splits the items in half, and handles
// the first and then the second half in the same way.
//
// Recipes use writeInHalves to delete any number of znodes. They cannot choose
// a batch size in advance, because only the ensemble knows the size limits of a
// transaction.
func writeInHalves[E any](items []E, split func(error) bool, write func([]E) error) error {
	err := write(items)
	if half := len(items) / 2; half > 0 && split(err) {
		return errors.Join(writeInHalves(items[:half], split, write), writeInHalves(items[half:], split, write))
	}
	return err
}

// tooLarge reports whether a transaction was rejected because it has too many
// operations or too many bytes.
func tooLarge(err error) bool { return errors.Is(err, zk.ErrTooLarge) }
