// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"testing"
	"time"
)

func TestWhichSessionsAHeartbeatRenews(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		facts renewalFacts
		want  renewal
	}{
		"active, after a failed heartbeat": {renewalFacts{timeout: 20 * s}, renew},
		"a little lag":                     {renewalFacts{timeout: 20 * s, lag: 5*s - 1}, renew},
		"the member is behind":             {renewalFacts{timeout: 20 * s, lag: 5 * s}, skip},
		"a lag of half a short timeout":    {renewalFacts{timeout: 4 * s, lag: 2 * s}, skip},
		"suspended, and not current":       {renewalFacts{timeout: 4 * s, suspended: true, lag: 9 * s}, postpone},
		"suspended, and current":           {renewalFacts{timeout: 4 * s, suspended: true, current: true, tried: 3*s - 1}, renew},
		"suspended, and tried in vain":     {renewalFacts{timeout: 4 * s, suspended: true, current: true, tried: 3 * s}, skip},
		"the same for a client":            {renewalFacts{timeout: 4 * s, suspended: true, current: true, tried: 3 * s, external: true}, renew},
	} {
		if got := c.facts.decide(); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
