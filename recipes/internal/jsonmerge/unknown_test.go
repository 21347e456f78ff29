// SPDX-License-Identifier: Apache-2.0

package jsonmerge

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

// The older program does not know the field Admin, and changes the last user.
func TestReplacedElementInheritsNothing(t *testing.T) {
	type user struct {
		Name, Mail, Role string
		Age              int
	}
	const carol, alice = `{"Name":"carol","Mail":"c@","Role":"dev"},`, `{"Name":"alice","Mail":"a@","Role":"dev","Admin":true}`
	for name, row := range map[string]struct {
		stored string
		last   user
		admin  bool
	}{
		"replaced":                 {carol + alice, user{"bob", "b@", "dev", 0}, false},
		"the only one is replaced": {`{"Name":"alice","Mail":"a@","Admin":true}`, user{"bob", "b@", "", 0}, false},
		"others have no mail":      {`{"Name":"x","Role":"dev"},{"Name":"y"},` + alice, user{"bob", "b@", "dev", 0}, false},
		"renamed":                  {carol + alice, user{"alicia", "a@", "ops", 1}, true},
		"one identifying string":   {`{"Name":"alice","Age":1,"Admin":true}`, user{"alicia", "a@", "", 2}, true},
		"no identifying string":    {`{"Age":1,"Admin":true}`, user{Age: 2}, true},
	} {
		stored := []byte("[" + row.stored + "]")
		var list []user
		if err := json.Unmarshal(stored, &list); err != nil {
			t.Fatal(err)
		}
		known, _ := json.Marshal(list)
		list[len(list)-1] = row.last
		next, _ := json.Marshal(list)
		if got := WithUnknown(reflect.TypeOf(list), stored, known, next); strings.Contains(string(got), "Admin") != row.admin {
			t.Errorf("%s: got %s, want Admin kept: %v", name, got, row.admin)
		}
	}
}
