// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/zk/zk/internal/zkerr"
)

func TestEveryCodeHasATextAndMatches(t *testing.T) {
	if !errors.Is(&Error{Op: "get", Path: "/a", Code: ErrNoNode}, ErrNoNode) {
		t.Error("an Error does not match its code")
	}
	api, err := os.ReadFile("internal/test/house/testdata/api/zk.txt")
	if err != nil {
		t.Fatal(err)
	}
	codes := regexp.MustCompile(`(?m)^const (Err\w+) \w*\.?Code = (-\d+)$`).FindAllStringSubmatch(string(api), -1)
	if len(codes) < 40 {
		t.Errorf("%d codes, want at least 40", len(codes))
	}
	for _, c := range codes {
		n, _ := strconv.Atoi(c[2])
		if text := Code(n).Error(); text == "" || strings.HasPrefix(text, "code ") {
			t.Errorf("%s has no text", c[1])
		}
	}
	if got := Code(-999).Error(); got != "code -999" {
		t.Errorf("got %q, want \"code -999\"", got)
	}
	e := &TxnError{Index: 1, Steps: []error{ErrRolledBack, &Error{Op: "set", Code: ErrBadVersion}, ErrInconsistent}}
	if !errors.Is(e, ErrBadVersion) || errors.Is(e, ErrRolledBack) {
		t.Errorf("got %v, want ErrBadVersion and not ErrRolledBack", e)
	}
}

// Internal packages have an error type of their own, which no method may hand
// to a program. This calls every method in ways that make most of them fail.
func TestMethodsReturnThePublicErrorType(t *testing.T) {
	ctx, m, s := alone(t, Config{Logger: slog.New(slog.DiscardHandler)})
	var serving sync.WaitGroup
	defer serving.Wait()
	r, err := OpenRemote(ctx, RemoteConfig{
		Servers: func(context.Context) ([]string, error) { return []string{"member"}, nil },
		Dial: func(context.Context, string) (net.Conn, error) {
			client, member := net.Pipe()
			serving.Go(func() { m.ServeSession(ctx, member, SessionConfig{}) })
			return client, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	client, err := r.Session(ctx)
	if err != nil {
		t.Fatal(err)
	}
	failures := 0
	check := func(method string, err error) {
		if _, public := err.(*Error); public {
			failures++
		} else if _, internal := err.(*zkerr.Error); internal {
			t.Errorf("%s returns an internal error: %v", method, err)
		}
	}
	callAll := func(ctx context.Context, receivers ...any) {
		for _, receiver := range receivers {
			for _, path := range []string{"invalid", "/missing"} {
				callMethods(ctx, reflect.ValueOf(receiver), path, check)
			}
		}
	}
	all := []any{m, r, s, s.Listener(), client, client.Listener()}
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	var missing context.Context
	callAll(missing, all...)
	callAll(canceled, all...)
	callAll(ctx, s, s.Listener(), client)
	for _, s := range []*Session{s, client} {
		check("View", s.View(ctx, func(v *View) error {
			callAll(ctx, v)
			return nil
		}))
	}
	check("Close", errors.Join(r.Close(), m.Close()))
	callAll(ctx, all...)
	if failures < 500 {
		t.Errorf("only %d calls have failed, want at least 500", failures)
	}
}

// callMethods calls the methods of v that neither end it nor wait for a change,
// and passes their errors to check. It gives them ctx, path and zero values.
func callMethods(ctx context.Context, v reflect.Value, path string, check func(method string, err error)) {
	skipped := []string{"Close", "Shutdown", "Leave", "Detach", "States", "Roles", "WatchValue", "WatchChildren", "Feed"}
	for method, fn := range v.Methods() {
		if slices.Contains(skipped, method.Name) {
			continue
		}
		var args []reflect.Value
		for in := range fn.Type().Ins() {
			arg := reflect.New(in).Elem()
			switch {
			case in == reflect.TypeFor[context.Context]() && ctx != nil:
				arg.Set(reflect.ValueOf(ctx))
			case in.Kind() == reflect.String:
				arg.SetString(path)
			case in.Kind() == reflect.Func:
				arg = reflect.MakeFunc(in, func([]reflect.Value) (zero []reflect.Value) {
					for out := range in.Outs() {
						zero = append(zero, reflect.Zero(out))
					}
					return zero
				})
			}
			args = append(args, arg)
		}
		call := fn.Call
		if fn.Type().IsVariadic() {
			call = fn.CallSlice
		}
		for _, result := range call(args) {
			if result.Kind() == reflect.Func && result.Type().CanSeq2() {
				for _, result = range result.Seq2() {
					break
				}
			}
			switch result := result.Interface().(type) {
			case error:
				check(method.Name, result)
			case *Call:
				check(method.Name, (<-result.Done).Error)
			}
		}
	}
}
