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

// storedSettings are those of all instances. Set refuses invalid ones. If an
// operator stores some directly, Live keeps the last good ones.
func storedSettings(m *zk.Member) *recipes.Value[settings] {
	v := recipes.NewValue[settings](m, "/service/settings").ValidateWith(settings.validate)
	v.Default = settings{Greeting: "Hello", Shards: 1000}
	return v
}
