// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"fmt"
	"math"
	"strconv"

	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/recipes/internal/contend"
)

// uuidVersionAt is the index of the version digit in the text of a UUID.
const uuidVersionAt = 14

// uuidNumberAt is the index of the last eight hex digits in the text of a UUID.
const uuidNumberAt = 28

// numberedUUID returns a random UUID that carries the number n in its last
// eight hex digits. The UUID has version 8, so that uuidNumber can recognize
// it.
func numberedUUID(n int) string {
	id := []byte(contend.NewUUID())
	id[uuidVersionAt] = contend.OwnUUIDVersion
	return fmt.Sprintf("%s%08x", id[:uuidNumberAt], min(n, math.MaxInt32))
}

// uuidNumber returns the number that numberedUUID stored in id. It returns
// false if id is not such a UUID, or if the number is not positive.
func uuidNumber(id string) (int, bool) {
	if !layout.IsUUID(id) || id[uuidVersionAt] != contend.OwnUUIDVersion {
		return 0, false
	}
	n, err := strconv.ParseInt(id[uuidNumberAt:], 16, 32)
	return int(n), err == nil && n > 0
}
