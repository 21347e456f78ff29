// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"testing"

	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/util/codec"
)

// The bytes are what f0bc94cb sends, and all that it reads.
func TestAnswersOfVersion0(t *testing.T) {
	text := func(s string) string { return hex.EncodeToString(codec.AppendString(nil, s)) }
	list := bootstrap.List{Voters: []string{"a", "z"}, Observers: []string{"o"}}
	for digits, want := range map[string]bootstrapAnswer{
		"01" + text("m") + text("a, o (observer), z") + "0174016100016500016c01720101630000": {
			status:   bootstrap.Status{LastIndex: 1, Members: voterList("m"), Peers: list},
			endorses: bootstrap.Endorsement{Ticket: "t", Addr: "a"},
			report:   bootstrap.Report{Covers: []string{"c"}, Reason: bootstrap.Reason{Text: "r"}, Ensemble: "e", Leader: "l"},
		},
		"00" + text("a (has met an ensemble)") + text("a") + "00000000000000000100": {
			status: bootstrap.Status{Members: voterList("a"), Peers: voterList("a"), Waits: true}, unproven: true,
		},
		"000000" + "00000000000000000001": {settled: true},
	} {
		b, err := hex.DecodeString(digits)
		testkit.Must(t, err)
		if got, err := decodeBootstrapAnswer(response(nil, b)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s is decoded as %+v, %v; want %+v", digits, got, err, want)
		}
		if got := appendBootstrapAnswer(nil, want); !bytes.HasPrefix(got, b) {
			t.Errorf("%+v is encoded as %x, want it to begin with %s", want, got, digits)
		}
	}
}

// A member of f0bc94cb finds the same facts in the text that the fields state.
func TestReasonsOfVersion0(t *testing.T) {
	stranger := bootstrap.Probe{Stranger: true}
	withholding := bootstrap.Probe{Endorses: bootstrap.Endorsement{Ticket: "~s"}.Withheld()}
	for _, want := range []bootstrap.Reason{
		stranger.Obstacle(), withholding.Obstacle(), new(bootstrap.Probe).Obstacle(), {Text: oneAddressOnly},
		{Text: awaitsEnsemble, EnsembleExists: true}, {Text: awaitsLeader, EnsembleExists: true},
	} {
		if got := parseReason(want.Text); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

func TestRefusalsOfVersion0(t *testing.T) {
	const running = "; running members of the ensemble that refuses: 3"
	for text, r := range map[string]rival{
		running:                               {running: 3},
		running + ", and it lists the caller": {running: 3, listsCaller: true},
		"; it runs the caller's id" + running: {running: 3, twin: true},
		"; it has found the caller's ensemble; it runs the caller's id" + running: {running: 3, twin: true, foundCaller: true},

		"; its seeds are in the caller's ensemble: 1f; it has found the caller's ensemble" + running: {running: 3, foundCaller: true, lostSeeds: 31},
	} {
		if got := rivalIn(&raftnet.RefusedError{Reason: "why" + text}); got != r || rivalText(r) != text {
			t.Errorf("%#v is encoded as %q, and %q is decoded as %#v", r, rivalText(r), text, got)
		}
	}
}
