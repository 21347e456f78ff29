// SPDX-License-Identifier: Apache-2.0

package contend

// Layout implements recipes.Layout.
type Layout uint8

// Each layout has the same value as its namesake in package recipes.
const (
	Curator      Layout = 1
	Kazoo        Layout = 2
	selector     Layout = 3
	CuratorDelay Layout = 64
	shallow      Layout = 65
)

// String returns the name of the layout.
func (l Layout) String() string {
	switch l {
	case 0:
		return "default"
	case Curator:
		return "curator"
	case Kazoo:
		return "kazoo"
	case selector:
		return "selector"
	case CuratorDelay:
		return "curator delay"
	case shallow:
		return "kazoo shallow"
	}
	return "unknown"
}
