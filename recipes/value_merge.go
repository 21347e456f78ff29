// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// overDefault implements MergeDefault. It fills in the fields that data lacks
// with their values from Default, and returns the merged data and the names of
// the added fields. If MergeDefault is not set, it returns data unchanged.
func (v *Value[T]) overDefault(data []byte) (merged []byte, taken []string, err error) {
	if !v.MergeDefault {
		return data, nil, nil
	}
	if _, ok := v.codec().(JSON[T]); !ok {
		return nil, nil, badArgument("value", v.Path, "MergeDefault needs the codec JSON")
	}
	defaults, err := v.codec().Encode(v.Default)
	if err != nil {
		return nil, nil, fmt.Errorf("recipes: encoding the default of %s: %w", v.Path, err)
	}
	merged, taken = withMissing(withoutBOM(data), defaults)
	return merged, taken, nil
}

// withMissing merges default values into a stored JSON object. Each field of
// the defaults that the stored object lacks is added, at any depth. withMissing
// returns the merged object and the names of the added fields. If the stored
// JSON is not an object, it is returned unchanged.
func withMissing(stored, defaults json.RawMessage) (merged json.RawMessage, taken []string) {
	var has, all map[string]json.RawMessage
	if json.Unmarshal(stored, &has) != nil || has == nil || json.Unmarshal(defaults, &all) != nil {
		return stored, nil
	}
	out := maps.Clone(has)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		key, found := field(has, name)
		if _, other := all[key]; !found || other && key != name {
			out[name], taken = all[name], append(taken, name)
			continue
		}
		var below []string
		out[key], below = withMissing(has[key], all[name])
		for _, inner := range below {
			taken = append(taken, name+"."+inner)
		}
	}
	if merged, err := json.Marshal(out); err == nil && len(taken) > 0 {
		return merged, taken
	}
	return stored, nil
}
