// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/zk/zk/internal/state"
)

func TestExpansionBeyondTheLimitIsAnError(t *testing.T) {
	for limit, want := range map[int64]error{3: state.ErrTooLarge, 4: nil} {
		if _, err := io.ReadAll(&limited{strings.NewReader("four"), limit}); !errors.Is(err, want) {
			t.Errorf("limit %d: %v, want %v", limit, err, want)
		}
	}
}
