// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"path"
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/bridge/jobjson"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

func TestQueueSubcommands(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	queue := func(args ...string) result { return zkctl(t, "\xff", append([]string{"queue"}, args...)...) }
	queue("enqueue", "/mail", "-").want(t, 0, "added\n")
	queue("enqueue", "/mail", `"a"`, "--dedup-key", "k").want(t, 0, "added\n")
	queue("enqueue", "/mail", `"a"`, "--dedup-key", "k").want(t, 0, "duplicate\n")
	queue("enqueue", "/mail", `"stop"`, "-o", "json").want(t, 0, `{"added":true}`+"\n")
	first := queue("list", "/mail", "--limit", "1")
	name, _, _ := strings.Cut(first.out, " ")
	first.want(t, 0, name+`  waiting  0  -  "\xff"  -`+"\n")
	if !strings.HasPrefix(name, "entry-100-0000000000.") || !strings.Contains(first.err, "--after "+name) {
		t.Errorf("it does not say how to continue: %q", first.err)
	}

	src, err := wire.Open(t.Context(), wire.ClientConfig{Servers: []string{addr}, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer src.Close()
	mail := recipes.NewQueue[string](src, "/mail")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	mail.Work(ctx, 1, recipes.Retry[string]{Times: 1, Failed: recipes.NewQueue[string](src, "/dead")},
		func(_ context.Context, m *recipes.Message[string]) error {
			if m.Value == "stop" {
				stop()
				return nil
			}
			return errors.New("smtp\n\x1b[2J")
		})
	var dead []jobjson.Job
	must(t, json.Unmarshal([]byte(queue("list", "/dead", "-o", "json").out), &dead))
	if len(dead) != 2 || *dead[0].Data != "/w==" || dead[0].Encoding != "base64" {
		t.Fatalf("got %+v, want two dead letters, the first in base64", dead)
	}
	queue("list", "/dead", "--after", dead[0].Name).want(t, 0, dead[1].Name+`  dead  1  /mail  "a"  "smtp\n\x1b[2J"`+"\n")
	queue("delete", "/dead", dead[0].Name).want(t, 0, "")
	queue("redrive", "/dead", dead[0].Name).want(t, exit.NoNode, "")
	queue("redrive", "/dead", "--all").want(t, 0, "1\n")
	m, err := mail.Receive(t.Context())
	must(t, err)
	queue("stats", "/mail").want(t, 0, "jobs = 1\nclaimed = 1\ndeadLetters = 0\nage = 0s\n")
	queue("delete", "/mail", strings.Fields(queue("list", "/mail").out)[0]).want(t, exit.BadVersion, "")
	queue("delete", "/mail", path.Base(m.Path())).want(t, exit.Usage, "")
	must(t, m.Close())
	queue("redrive", "/mail", "--all", "--to", "/other").want(t, 0, "1\n")

	for _, args := range []string{
		"", "lst /other", "redrive /dead", "redrive /dead --all name", "redrive /other --all", "list /other --limit 0",
		"enqueue /other 1 --layout curator", "enqueue /other 1 --layout x", "enqueue /other 1 --window 1h",
		"enqueue /other 1 --dedup-key=", "enqueue /other 1 --dedup-key k --window 0", "delete /other x",
		"enqueue /other 1 --keep 1h", "enqueue /other 1 --priority 900", "limit /other many", "limit /other -- -1",
		"pause /new --layout curator", "job /other", "cancel /other",
	} {
		if r := queue(strings.Fields(args)...); r.code != exit.Usage {
			t.Errorf("queue %s: code %d, want %d: %s", args, r.code, exit.Usage, r.err)
		}
	}
}

func TestQueueControls(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	queue := func(args string) result { return zkctl(t, "", strings.Fields("queue "+args)...) }
	queue("limit /mail 2").want(t, 0, "")
	queue("pause /mail").want(t, 0, "")
	queue("stats /mail").want(t, 0, "jobs = 0\nclaimed = 0\ndeadLetters = 0\nage = 0s\nlimit = 2\npaused = true\n")
	queue("resume /mail").want(t, 0, "")
	queue("limit /mail 0").want(t, 0, "")
	queue("stats /mail -o json").want(t, 0, `{"ageSeconds":0,"claimed":0,"deadLetters":0,"jobs":0,"limit":0,"paused":false,"strayClaims":0}`+"\n")

	queue("enqueue /mail 1 --id a --keep 1h").want(t, 0, "added\n")
	queue("enqueue /mail 1 --id a").want(t, 0, "duplicate\n")
	queue("enqueue /mail 2 --id b --keep 1h --order-key ada --priority -5 --dedup-key k").want(t, 0, "added\n")
	queue("job /mail b").want(t, 0, "status = waiting\nattempts = 0\norderKey = ada\npriority = -5\ndata = 2\n")
	if out := queue("list /mail").out; !strings.HasSuffix(out, "  2  -  b  ada\n") {
		t.Errorf("the list does not end with the id and the order key: %q", out)
	}

	src, err := wire.Open(t.Context(), wire.ClientConfig{Servers: []string{addr}, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer src.Close()
	mail := recipes.NewQueue[int](src, "/mail")
	m, err := mail.Receive(t.Context())
	must(t, err)
	m.Result = []byte("sent\x1b")
	must(t, m.Ack(t.Context()))
	queue("job /mail b").want(t, 0, "status = done\nattempts = 1\n"+`result = "sent\x1b"`+"\n")
	m, err = mail.Receive(t.Context())
	must(t, err)
	defer m.Close()
	queue("list /mail --status waiting").want(t, 0, "")
	name, _, _ := strings.Cut(queue("list /mail").out, " ")
	queue("list /mail --status claimed").want(t, 0, name+"  claimed  1  -  1  -  a\n")
	queue("list /mail --status done").want(t, exit.Usage, "")
	queue("cancel /mail a").want(t, 0, "")
	queue("job /mail a -o json").want(t, 0, `{"id":"a","status":"canceled","claimed":false,"attempts":1}`+"\n")
	queue("cancel /mail a").want(t, exit.NoNode, "")
	queue("job /mail c").want(t, exit.NoNode, "")
}

func TestQueueRedrivesByID(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	queue := func(args string) result { return zkctl(t, "", strings.Fields("queue "+args)...) }
	queue("enqueue /mail 1 --id a --keep 1h").want(t, 0, "added\n")
	queue("enqueue /mail 2 --id b").want(t, 0, "added\n")
	queue("enqueue /mail 3").want(t, 0, "added\n")
	src, err := wire.Open(t.Context(), wire.ClientConfig{Servers: []string{addr}, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer src.Close()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	recipes.NewQueue[int](src, "/mail").Work(ctx, 1, recipes.Retry[int]{Failed: recipes.NewQueue[int](src, "/dead")},
		func(_ context.Context, m *recipes.Message[int]) error {
			if m.Value == 3 {
				stop()
			}
			return recipes.ErrGiveUp
		})
	queue("redrive /dead --id a --all").want(t, exit.Usage, "")
	queue("redrive /mail --id a").want(t, exit.NoNode, "")
	queue("redrive /dead --id b").want(t, 0, "1\n")
	queue("redrive /dead --id b").want(t, exit.NoNode, "")
	queue("job /mail b").want(t, 0, "status = waiting\nattempts = 0\ndata = 2\n")
}

func TestQueueWarnsOfBrokenJSON(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	for data, want := range map[string]bool{
		`{to: ada}`: true, `'{"to": 1}'`: true, ` [1,]`: true, "\xff\xfe{\x00}\x00": true,
		"\uFEFF{}\r\n": false, `"ada"`: false, "plain text": false, "\xff\xfe\x01": false,
	} {
		r := zkctl(t, data, "queue", "enqueue", "/mail", "-")
		if r.out != "added\n" || strings.Contains(r.err, "looks like JSON") != want {
			t.Errorf("%q: got %q and %q, want added, and a warning: %v", data, r.out, r.err, want)
		}
	}
}

func TestQueueWarnsOfAMistypedPath(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	zkctl(t, "", "queue", "enqueue", "/shop/mail", "1").want(t, 0, "added\n")
	for args, want := range map[string]bool{
		"pause /shop/mail": false, "pause /shop/mails": true, "limit /shop/mails 1": true, "resume /shop": true,
	} {
		r := zkctl(t, "", strings.Fields("queue "+args)...)
		if r.code != 0 || r.out != "" || strings.Contains(r.err, "no job or worker") != want {
			t.Errorf("queue %s: got %+v, want code 0, no output, and a warning: %v", args, r, want)
		}
	}
}
