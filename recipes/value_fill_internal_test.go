// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"testing"

	"github.com/zk/zk"
)

func TestDefaultCostsNothingIfNoFieldIsMissing(t *testing.T) {
	type config struct {
		Workers int
		Signups bool
	}
	z := zk.Znode{Data: `{"Workers":6,"Signups":false}`, Stat: zk.Stat{Czxid: 1}}
	cost := func(defaults config) float64 {
		v := &Value[config]{Default: defaults}
		return testing.AllocsPerRun(100, func() {
			if got, err := v.decode(nil, z); got != (config{Workers: 6}) || err != nil {
				t.Fatalf("got %+v, %v, want what is stored", got, err)
			}
		})
	}
	if with, without := cost(config{4, true}), cost(config{}); with > without+2 {
		t.Errorf("a read makes %v allocations with a Default, want about the %v that it makes without", with, without)
	}
}
