// SPDX-License-Identifier: Apache-2.0

package zkerr

import (
	"context"
	"errors"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/zk/zk/internal/state"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var errEnough = errors.New("enough")

// The text has the operation, the path, the code and the cause. It does not
// blame the ensemble if the caller has stopped waiting.
func TestErrorText(t *testing.T) {
	for want, e := range map[string]*Error{
		"get /x: " + state.ErrNoNode.Error():                                    {Op: "get", Path: "/x", Code: state.ErrNoNode},
		"get: " + state.ErrSystem.Error() + ": enough":                          {Op: "get", Code: state.ErrSystem, Err: errEnough},
		"get: " + state.ErrUnavailable.Error() + ": enough":                     {Op: "get", Code: state.ErrUnavailable, Err: errEnough},
		"set /x: context canceled (outcome unknown)":                            {Op: "set", Path: "/x", Code: state.ErrUnavailable, MaybeApplied: true, Err: context.Canceled},
		"set: context deadline exceeded":                                        {Op: "set", Code: state.ErrUnavailable, Err: context.DeadlineExceeded},
		"set: " + state.ErrSessionExpired.Error() + ": context canceled":        {Op: "set", Code: state.ErrSessionExpired, Err: context.Canceled},
		"get /" + strings.Repeat("x", 499) + ": " + state.ErrNoNode.Error():     {Op: "get", Path: "/" + strings.Repeat("x", 499), Code: state.ErrNoNode},
		"get /" + strings.Repeat("x", 499) + "...: " + state.ErrNoNode.Error():  {Op: "get", Path: "/" + strings.Repeat("x", 500), Code: state.ErrNoNode},
		"get /x" + strings.Repeat("é", 249) + "...: " + state.ErrNoNode.Error(): {Op: "get", Path: "/x" + strings.Repeat("é", 249) + "€", Code: state.ErrNoNode},
		"get /" + strings.Repeat("é", 249) + "...: " + state.ErrNoNode.Error():  {Op: "get", Path: "/" + strings.Repeat("é", 250), Code: state.ErrNoNode}, // a rune is not split
	} {
		if e.Error() != want || !errors.Is(e, e.Code) || e.Err != nil && !errors.Is(e, e.Err) {
			t.Errorf("%q, want %q", e, want)
		}
	}
}

func TestUnlessCodeReturnsTheCause(t *testing.T) {
	if err := UnlessCode(state.ErrClosed); err != nil {
		t.Errorf("a bare code has the cause %v", err)
	}
	if err := UnlessCode(&Error{Code: state.ErrThrottled, Err: errEnough}); err != errEnough {
		t.Errorf("got %v, want the cause alone", err)
	}
	for _, err := range []error{errEnough, &Error{Op: "set", Code: state.ErrThrottled, Err: errEnough}} {
		if got := UnlessCode(err); got != err {
			t.Errorf("%v of %v, want it unchanged", got, err)
		}
	}
}

func TestUnreadableKeepsCodeAndCause(t *testing.T) {
	damaged := Unreadable("read", &state.Fault{Code: state.ErrDataInconsistency, Err: errEnough}).(*Error)
	if damaged.Op != "read" || damaged.Code != state.ErrDataInconsistency || damaged.Err != errEnough {
		t.Errorf("got %#v, want ErrDataInconsistency of read, with the cause", damaged)
	}
	if e := Unreadable("read", errEnough).(*Error); e.Code != state.ErrSystem || e.Err != errEnough {
		t.Errorf("got %#v, want ErrSystem with the cause", e)
	}
}
