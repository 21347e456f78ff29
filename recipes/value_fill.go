// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"reflect"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/jsonmerge"
	"github.com/zk/zk/recipes/internal/payload"
)

// withNewFields takes x, which was decoded from z, and fills in the struct
// fields that z's JSON lacks with their values from Default. It returns the
// result, and logs the names of the filled fields to the logger of s.
func (v *Value[T]) withNewFields(s *zk.Session, z zk.Znode, x T) T {
	if _, ok := v.codec().(JSON[T]); !ok || v.MergeDefault {
		return x
	}
	if last := v.complete.Load(); last != nil && *last == z.Data || reflect.ValueOf(&v.Default).Elem().IsZero() {
		return x
	}
	defaults := reflect.ValueOf(new(v.ownDefault())).Elem()
	filled := new(x) // a copy, so that x does not move to the heap on every read
	names := jsonmerge.Fill(reflect.ValueOf(filled).Elem(), defaults, payload.WithoutBOM([]byte(z.Data)))
	if len(names) == 0 {
		v.complete.Store(new(z.Data))
		return x
	}
	slices.Sort(names)
	missing := jsonmerge.MissingFields{Of: defaults.Type(), Names: strings.Join(slices.Compact(names), ", ")}
	if jsonmerge.Warned.First(missing) {
		s.Logger().Warn("stored value lacks fields; using their defaults", "path", z.Path, "fields", missing.Names)
	}
	return *filled
}
