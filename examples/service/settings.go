// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

type settings struct {
	Greeting string
	Shards   int
}

func (s settings) validate() error {
	if s.Greeting == "" || s.Shards < 1 || s.Shards > 4096 {
		return errors.New("settings need a Greeting, and 1 to 4096 Shards")
	}
	return nil
}

// storedSettings returns the settings that all instances share. The Value's Set
// method rejects invalid settings. If an operator writes invalid settings
// directly to the znode, readers that use Live keep the last valid ones.
func storedSettings(m *zk.Member) *recipes.Value[settings] {
	v := recipes.NewValue[settings](m, "/service/settings").ValidateWith(settings.validate)
	v.Default = settings{Greeting: "Hello", Shards: 1000}
	return v
}
