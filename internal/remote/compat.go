// SPDX-License-Identifier: Apache-2.0

package remote

import "github.com/zk/zk/internal/state"

// upgraded reports whether all members know this version of the protocol.
func (e Ensemble) upgraded() bool { return e.Format >= state.FormatRanges }
