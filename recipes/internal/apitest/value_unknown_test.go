// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"encoding/json"
	"reflect"
	"slices"
	"testing"

	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// The older program does not know the field X.
func TestUpdateKeepsUnknownFieldsAtAnyDepth(t *testing.T) {
	type host struct {
		N int    `json:",omitempty"`
		H string `json:",omitempty"`
	}
	type server struct {
		Role, Host, Name string `json:",omitempty"`
		Meta             host   `json:",omitzero"`
	}
	type user struct {
		Name string `json:",omitempty"`
		ID   int    `json:",omitempty"`
	}
	type old struct {
		U    []user              `json:",omitempty"`
		R    []server            `json:",omitempty"`
		L    []host              `json:",omitempty"`
		M    map[string]host     `json:",omitempty"`
		Deep map[string][][]host `json:",omitempty"`
		S    host                `json:",omitzero"`
	}
	const two = `{"L":[{"N":1,"H":"a","X":"a"},{"N":2,"H":"b","X":"b"}]}`
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for _, row := range []struct {
			name, before string
			change       func(*old)
			after        string
		}{
			{"untouched", two, func(*old) {}, two},
			{"reversed", two, func(o *old) { slices.Reverse(o.L) }, `{"L":[{"N":2,"H":"b","X":"b"},{"N":1,"H":"a","X":"a"}]}`},
			{"numbers swapped", two, func(o *old) { o.L[0].N, o.L[1].N = 2, 1 }, `{"L":[{"N":2,"H":"a","X":"a"},{"N":1,"H":"b","X":"b"}]}`},
			{"moved and changed", two, func(o *old) { o.L = []host{{1, "b"}} }, `{"L":[{"N":1,"H":"b","X":"b"}]}`},
			{"one goes and one comes", two, func(o *old) { o.L = []host{o.L[1], {1, "c"}} }, `{"L":[{"N":2,"H":"b","X":"b"},{"N":1,"H":"c"}]}`},
			{"renamed", two, func(o *old) { o.L[0].H = "c" }, `{"L":[{"N":1,"H":"c","X":"a"},{"N":2,"H":"b","X":"b"}]}`},
			{"renamed, and one comes", two, func(o *old) { o.L = []host{{1, "c"}, o.L[1], {3, "d"}} }, `{"L":[{"N":1,"H":"c","X":"a"},{"N":2,"H":"b","X":"b"},{"N":3,"H":"d"}]}`},
			{"one goes and two come", two, func(o *old) { o.L = []host{o.L[0], {3, "c"}, {4, "d"}} }, `{"L":[{"N":1,"H":"a","X":"a"},{"N":3,"H":"c"},{"N":4,"H":"d"}]}`},
			{
				"roles swapped", `{"R":[{"Role":"on","Host":"a","X":"a"},{"Role":"off","Host":"b","X":"b"}]}`,
				func(o *old) { o.R[0].Role, o.R[1].Role = "off", "on" }, `{"R":[{"Role":"off","Host":"a","X":"a"},{"Role":"on","Host":"b","X":"b"}]}`,
			},
			{
				"promoted", `{"R":[{"Role":"on","Name":"a","X":"a"},{"Role":"off","Name":"b","X":"b"}]}`,
				func(o *old) { o.R = []server{{Role: "on", Name: "b"}} }, `{"R":[{"Role":"on","Name":"b","X":"b"}]}`,
			},
			{
				"a nested key", `{"R":[{"Meta":{"H":"a"},"X":"a"},{"Meta":{"H":"b"},"X":"b"}]}`,
				func(o *old) { o.R = []server{{Meta: host{1, "b"}}} }, `{"R":[{"Meta":{"N":1,"H":"b"},"X":"b"}]}`,
			},
			{
				"the first key is omitted", `{"R":[{"Role":"on","X":"a"},{"Role":"off","Name":"b","X":"b"}]}`,
				func(o *old) { o.R[0].Role, o.R[1].Role = "off", "on" }, `{"R":[{"Role":"off","X":"a"},{"Role":"on","Name":"b","X":"b"}]}`,
			},
			{"an id is omitted", `{"U":[{"X":0}]}`, func(o *old) { o.U = []user{{"", 1}, {"a", 0}} }, `{"U":[{"ID":1},{"Name":"a","X":0}]}`},
			{
				"the ids are not distinct", `{"U":[{"Name":"a","X":"a"},{"Name":"b","X":"b"}]}`,
				func(o *old) { o.U = []user{{"b", 1}, {"a", 2}} }, `{"U":[{"Name":"b","ID":1,"X":"b"},{"Name":"a","ID":2,"X":"a"}]}`,
			},
			{"emptied", two, func(o *old) { o.L = nil }, `{}`},
			{"a number is the key", `{"L":[{"N":1,"H":"a"},{"N":2,"H":"a","X":2}]}`, func(o *old) { o.L = []host{{2, "b"}} }, `{"L":[{"N":2,"H":"b","X":2}]}`},
			{"twins", `{"L":[{"X":1},{"X":2}]}`, func(o *old) { o.L[0].N++ }, `{"L":[{"N":1,"X":1},{"X":2}]}`},
			{"twins move", `{"L":[{"H":"a"},{"X":1},{"X":2}]}`, func(o *old) { o.L = o.L[1:] }, `{"L":[{"X":1},{"X":2}]}`},
			{"lists in a map", `{"Deep":{"k":[[{"h":"a","X":1}]]}}`, func(o *old) { o.Deep["k"][0][0].N++ }, `{"Deep":{"k":[[{"N":1,"H":"a","X":1}]]}}`},
			{"keys differ in case", `{"M":{"k":{"X":1},"K":{"Y":2}}}`, func(o *old) { delete(o.M, "k") }, `{"M":{"K":{"Y":2}}}`},
			{"a struct that was omitted", `{"S":{"X":1}}`, func(o *old) { o.S.N++ }, `{"S":{"N":1,"X":1}}`},
		} {
			raw := recipes.NewValue[string](s, "/v")
			must(t, raw.Set(ctx, row.before))
			_, err := recipes.NewValue[old](s, "/v").Update(ctx, func(o old) (old, error) {
				row.change(&o)
				return o, nil
			})
			must(t, err)
			text, _, err := raw.Get(ctx)
			must(t, err)
			var got, want any
			must(t, json.Unmarshal([]byte(text), &got))
			must(t, json.Unmarshal([]byte(row.after), &want))
			if !reflect.DeepEqual(got, want) {
				t.Errorf("%s: got %s, want %s", row.name, text, row.after)
			}
		}
	})
}
