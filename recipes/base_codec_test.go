// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

func TestJSONMayBeginWithAByteOrderMark(t *testing.T) {
	onOneMember(t, func(t *testing.T, ctx context.Context, sc *scene) {
		const bom = "\uFEFF"
		s := sc.s[0]
		must(t, (&recipes.Queue[[]byte]{Session: s, Path: "/jobs", Codec: recipes.Raw{}}).Put(ctx, []byte(bom+"7\r\n")))
		if got, err := recipes.NewQueue[int](s, "/jobs").Take(ctx); got != 7 || err != nil {
			t.Errorf("got the job %v, %v, want 7", got, err)
		}

		type config struct{ A, B int }
		_, err := s.Create(ctx, "/config", []byte(bom+`{"A":1,"Unknown":3}`), zk.Persistent)
		must(t, err)
		v := &recipes.Value[config]{Session: s, Path: "/config", Default: config{B: 2}, MergeDefault: true}
		_, err = v.Update(ctx, func(c config) (config, error) { return c, nil })
		must(t, err)
		holds(t, ctx, s, "/config", `{"A":1,"B":2,"Unknown":3}`)

		_, err = recipes.SchemaJSON{}.Decode([]byte(bom + "[]"))
		must(t, err)
	})
}
