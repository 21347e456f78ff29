// SPDX-License-Identifier: Apache-2.0

package ensemble

import "github.com/zk/zk/internal/zkerr"

type Error = zkerr.Error

var UnlessCode, Unreadable = zkerr.UnlessCode, zkerr.Unreadable
