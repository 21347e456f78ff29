// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"testing"

	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// idCase updates lists of E, which does not know the field X. id is the JSON of
// an id's field, with a verb for its number.
func idCase[E any](id string) func(*testing.T) {
	type value struct {
		Teams map[string]*struct {
			Users []E `json:"members"`
		}
	}
	type element struct {
		id      int
		name, x string
	}
	encode := func(list []element) (text string) {
		for _, e := range list {
			text += fmt.Sprintf(`,{"Name":%q,`+id+`%s}`, e.name, e.id, e.x)
		}
		return `{"Teams":{"a":{"members":[` + text[1:] + `]}}}`
	}
	const ada, bob = `,"X":"ada"`, `,"X":"bob"`
	return func(t *testing.T) {
		bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			s := session(t, ctx, c.Member(0))
			for name, after := range map[string][]element{
				"replaced":              {{1, "ada", ada}, {3, "guest", ""}},
				"replaced by namesake":  {{1, "ada", ada}, {3, "bob", ""}},
				"renamed and one comes": {{1, "ada", ada}, {2, "robert", bob}, {3, "guest", ""}},
				"ids swapped":           {{2, "ada", bob}, {1, "bob", ada}},
				"copied":                {{2, "copy", ""}, {2, "bob", bob}},
				"twins come":            {{3, "ada", ""}, {3, "bob", ""}},
			} {
				raw := recipes.NewValue[string](s, "/v")
				must(t, raw.Set(ctx, encode([]element{{1, "ada", ada}, {2, "bob", bob}})))
				_, err := recipes.NewValue[value](s, "/v").Update(ctx, func(value) (next value, err error) {
					err = json.Unmarshal([]byte(encode(after)), &next)
					return next, err
				})
				must(t, err)
				text, _, err := raw.Get(ctx)
				must(t, err)
				var got, want any
				must(t, json.Unmarshal([]byte(text), &got))
				must(t, json.Unmarshal([]byte(encode(after)), &want))
				if !reflect.DeepEqual(got, want) {
					t.Errorf("%s: got %s, want %s", name, text, encode(after))
				}
			}
		})
	}
}

func TestUpdateGoesByID(t *testing.T) {
	type Base struct {
		ID int `json:"key"`
	}
	t.Run("after the name", idCase[struct {
		Name string
		ID   int
	}](`"ID":%d`))
	t.Run("renamed by a tag", idCase[*struct {
		Name string
		ID   *int `json:"user_id,string"`
	}](`"user_id":"%d"`))
	t.Run("named by a tag", idCase[struct {
		Name string
		Key  string `json:"id"`
	}](`"id":"%d"`))
	t.Run("embedded", idCase[struct {
		Name string
		*Base
	}](`"key":%d`))
	t.Run("embedded with a tag", idCase[struct {
		Name string
		Base `json:"meta"`
	}](`"meta":{"key":%d}`))
	t.Run("an array", idCase[struct {
		Name string
		ID   [2]byte
	}](`"ID":[0,%d]`))
}
