// SPDX-License-Identifier: Apache-2.0

package payload

import (
	"encoding/json"
	"strings"
)

// Object is a JSON object whose values have not been decoded.
type Object map[string]json.RawMessage

// ObjectOf returns the object that data holds, or nil if data holds anything
// else.
func ObjectOf(data []byte) Object {
	var o Object
	if json.Unmarshal(data, &o) != nil {
		return nil
	}
	return o
}

// Find returns the key of o that equals name, or else a key that differs from
// name only in case.
func (o Object) Find(name string) (key string, found bool) {
	if _, exact := o[name]; exact {
		return name, true
	}
	for key := range o {
		if strings.EqualFold(key, name) {
			return key, true
		}
	}
	return "", false
}
