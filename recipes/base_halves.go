// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"errors"

	"github.com/zk/zk"
)

// writeInHalves calls write with all items. If split is true of its error, it does the
// same with each half of them, in their order. Only the ensemble knows the limits of a
// transaction, so this is how a recipe deletes any number of znodes.
func writeInHalves[E any](items []E, split func(error) bool, write func([]E) error) error {
	err := write(items)
	if half := len(items) / 2; half > 0 && split(err) {
		return errors.Join(writeInHalves(items[:half], split, write), writeInHalves(items[half:], split, write))
	}
	return err
}

// tooLarge reports whether a transaction was refused for its operations or its bytes.
func tooLarge(err error) bool { return errors.Is(err, zk.ErrTooLarge) }
