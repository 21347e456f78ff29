// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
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

type secretMail struct{ to string }

// secretCodec stands for a user's codec, which may keep unexported fields.
type secretCodec struct{ recipes.JSON[secretMail] }

func (secretCodec) Encode(m secretMail) ([]byte, error) { return []byte(m.to + "{}"), nil }

func TestEveryRecipeRejectsAStructWithoutExportedFields(t *testing.T) {
	onOneMember(t, func(t *testing.T, ctx context.Context, sc *scene) {
		s, mail, none := sc.s[0], secretMail{"ada"}, recipes.EnqueueOptions{}
		q, v := recipes.NewQueue[secretMail](s, "/lossy/q"), recipes.NewValue[secretMail](s, "/lossy/v")
		k, err := recipes.NewRegistry[secretMail](s, "/r").Offer(ctx, "web", "a:80", secretMail{})
		must(t, err)
		defer k.Close()
		for name, err := range map[string]error{
			"Put":                 q.Put(ctx, mail),
			"PutOps":              failureOf(q.PutOps(mail)),
			"Enqueue":             failureOf(q.Enqueue(ctx, mail, none)),
			"EnqueueOps":          failureOf(q.EnqueueOps(ctx, mail, none)),
			"ShardedQueue":        recipes.NewShardedQueue[secretMail](s, "/sharded").Put(ctx, mail),
			"Kind":                failureOf(jobs.Kind[secretMail]{Name: "mail"}.Enqueue(ctx, jobs.NewPool(s, "/lossy/pool"), mail, none)),
			"Set":                 v.Set(ctx, mail),
			"SetIf":               v.SetIf(ctx, mail, zk.Stat{}),
			"Update":              failureOf(v.Update(ctx, func(secretMail) (secretMail, error) { return mail, nil })),
			"Model":               recipes.NewModel[secretMail](s, "/lossy/{user}").Put(ctx, "/lossy/ada", mail),
			"Offer":               failureOf(recipes.NewRegistry[secretMail](s, "/lossy/r").Offer(ctx, "web", "a:80", mail)),
			"Registration.Update": k.Update(ctx, recipes.Instance[secretMail]{Enabled: true, Payload: mail}),
		} {
			if !errors.Is(err, zk.ErrBadArguments) || !strings.Contains(err.Error(), "secretMail has no exported fields") {
				t.Errorf("%s: got %v, want ErrBadArguments that names the type", name, err)
			}
		}
		if _, found, err := s.Exists(ctx, "/lossy"); found || err != nil {
			t.Errorf("/lossy exists: %v, %v, want nothing stored", found, err)
		}
		must(t, (&recipes.Queue[secretMail]{Session: s, Path: "/q", Codec: secretCodec{}}).Put(ctx, mail))
		must(t, (&recipes.Value[secretMail]{Session: s, Path: "/v", Codec: secretCodec{}}).Set(ctx, mail))
	})
}

func TestConsumerLeavesAJobOfAnotherType(t *testing.T) {
	type mail struct{ To string }
	type invoice struct{ Order int }
	onOneMember(t, func(t *testing.T, ctx context.Context, sc *scene) {
		invoices := recipes.NewQueue[invoice](sc.s[0], "/jobs")
		must(t, invoices.Put(ctx, invoice{7}))
		for _, codec := range []recipes.Codec[mail]{nil, recipes.JSON[mail]{}} {
			mails := &recipes.Queue[mail]{Session: sc.s[0], Path: "/jobs", Codec: codec}
			if got, err := mails.Take(ctx); !errors.As(err, new(*recipes.DecodeError)) {
				t.Fatalf("got %+v, %v, want a DecodeError", got, err)
			}
		}
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if got, err := invoices.Take(ctx); got.Order != 7 || err != nil {
			t.Errorf("got %+v, %v, want the invoice 7", got, err)
		}
	})
}
