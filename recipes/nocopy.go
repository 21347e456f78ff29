// SPDX-License-Identifier: Apache-2.0

package recipes

// noCopy makes go vet report copies of a struct that contains it. It has no
// fields, so that struct remains comparable.
type noCopy struct{}

func (*noCopy) Lock()   {}
func (*noCopy) Unlock() {}
