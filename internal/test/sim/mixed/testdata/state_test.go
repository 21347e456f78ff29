// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/state"
	today "github.com/zk/zk/internal/test/sim/mixed/testdata/member"
	released "github.com/zk/zk/internal/test/sim/mixed/testdata/released/member"
	"github.com/zk/zk/internal/util/codec"
	"github.com/zk/zk/internal/util/zkpath"
)

// A transaction that fails is sent again without the step that has failed. So long ones succeed too.
func TestSameLogHasSameEffects(t *testing.T) {
	long, claimed := 0, 0
	eachSeed(t, func(t *testing.T, seed uint64) {
		l := &commonLog{
			T: t, Rand: rand.New(rand.NewPCG(seed, 0)), seed: seed, now: 1_700_000_000_000,
			today: today.NewMachine(released.NewestFormat), released: released.NewMachine(released.NewestFormat),
			made: []state.Result{{Path: "/a"}},
		}
		open := &state.Request{Kind: state.ReqOpen, Timeout: 10_000}
		session := l.apply(open)
		for range 150 {
			if l.IntN(30) == 0 {
				l.apply(&state.Request{Kind: state.ReqClose, Session: session.ID, AttachZxid: session.Zxid})
				session = l.apply(open)
			}
			for ops := l.randomOps(); len(ops) > 0; {
				out := l.apply(&state.Request{Kind: state.ReqTxn, Session: session.ID, AttachZxid: session.Zxid, Ops: ops})
				if failed := slices.IndexFunc(out.Steps, func(r state.Result) bool { return r.Code != 0 }); failed >= 0 {
					ops = slices.Delete(ops, failed, failed+1)
					continue
				}
				if len(out.Steps) > state.Chunk {
					long++
				}
				for i, r := range out.Steps {
					if ops[i].Kind == state.Claim && strings.Contains(r.Path, "/entry-") {
						claimed++
					}
					if r.Stat.Czxid != 0 && ops[i].Kind != state.ClaimRun {
						l.made = append(l.made, r)
					}
				}
				break
			}
		}
	})
	if long == 0 || claimed == 0 {
		t.Errorf("%d long transactions have succeeded and %d jobs were claimed, want both", long, claimed)
	}
}

// commonLog feeds the state machines of both releases.
type commonLog struct {
	*testing.T
	*rand.Rand
	seed            uint64
	now             int64
	today, released func(request []byte, now int64) (outcome []byte, effects string)
	made            []state.Result // znodes that exist, or did
}

func (l *commonLog) apply(q *state.Request) state.Outcome {
	l.now += l.Int64N(3)
	raw := state.AppendRequest(nil, q)
	outcome, effects := l.today(raw, l.now)
	wantOutcome, wantEffects := l.released(raw, l.now)
	got, want := codec.NewReader(outcome), codec.NewReader(wantOutcome)
	if !bytes.Equal(outcome, wantOutcome) || effects != wantEffects {
		l.Fatalf("seed %d, %+v:\ngot %+v\n%s\nwant %+v\n%s", l.seed, q.Ops,
			state.ReadOutcome(&got), effects, state.ReadOutcome(&want), wantEffects)
	}
	return state.ReadOutcome(&got)
}

func (l *commonLog) oneOf(words string) string {
	list := strings.Fields(words)
	return list[l.IntN(len(list))]
}

func (l *commonLog) randomOps() (ops []state.Op) {
	if l.IntN(40) == 0 {
		return []state.Op{{Kind: state.DeleteTree, Path: l.oneOf("/a /q /q/entries /q/taken /entries /taken")}}
	}
	for range []int{1, 1, 1, 2, 5, 20, 150}[l.IntN(7)] {
		ops = append(ops, l.randomSteps()...)
	}
	if l.IntN(4) == 0 {
		ops = append(ops, state.Op{Kind: state.ClaimRun, Path: l.oneOf("/q /"), Jobs: 1 + l.Int32N(20), N: 1 << 20})
	}
	return ops
}

// randomSteps works on two queues, of which one is the root and one may have a quota, and on a few other paths.
func (l *commonLog) randomSteps() []state.Op {
	queue, data := l.oneOf("/q /"), strings.Repeat("x", []int{0, 10, 300}[l.IntN(3)])
	recent := l.made[max(len(l.made)-1-l.IntN(100), 0)]
	path := recent.Path
	if l.IntN(3) == 0 {
		path = l.oneOf("/a /a/b /a/b/c /a/c /q/entries /q/taken /taken /q/claim-limit /q/tenant-controls/limit-a /q/tenant-controls/hold-c")
	}
	create := state.Op{Kind: state.Create, Path: path, Data: data, Mode: state.Parents}
	remove := state.Op{Kind: state.Delete, Path: path, Version: state.AnyVersion}
	set := state.Op{Kind: state.Set, Path: path, Data: data, Version: state.AnyVersion}
	switch l.IntN(12) {
	case 0, 1, 2:
		name := l.oneOf(fmt.Sprintf("100- 100- 100- 099- 100-=k,=- 100-=,id=- 100-=;a,=- 100-=k;b,=- 100-@%[1]d- 100-@%[1]d-=;c,=-", l.now+20))
		create.Path, create.Mode = zkpath.Join(queue, "entries/entry-"+name), state.Sequential|state.Parents
	case 3:
		return []state.Op{{Kind: state.Claim, Path: queue}}
	case 4: // an acknowledgement, if the path is a claim's
		entry := remove
		entry.Path = strings.Replace(path, "/taken/", "/entries/", 1)
		return []state.Op{{Kind: state.CheckCreated, Path: path, Token: state.Token(recent.Stat.Czxid)}, entry, remove}
	case 5: // a claim without the ensemble's help, or an entry that comes after its claim
		create.Path = strings.NewReplacer("/entries/", "/taken/", "/taken/", "/entries/").Replace(path)
	case 6:
		return []state.Op{remove, create, set, {Kind: state.Check, Path: path, Version: 1}}
	case 7:
		return []state.Op{remove, {Kind: state.CheckAbsent, Path: path}}
	case 8:
		return []state.Op{set, {Kind: state.CheckChildren, Path: path, Cmp: state.Less, N: 3}}
	case 9:
		acl := []state.ACL{{Perm: state.PermAll, Scheme: state.SchemeWorld, ID: "anyone"}, {Scheme: "ip", ID: "10.0.0.1"}}
		return []state.Op{{Kind: state.SetACL, Path: path, Version: state.AnyVersion, ACL: acl[:1+l.IntN(2)]}}
	case 10:
		create.Path = state.QuotaPath + "/q/" + l.oneOf("zookeeper_stats "+state.LimitsName)
		create.Data = "countHardLimit=200"
	default:
		create.Mode |= []state.CreateMode{state.Ephemeral, state.Container, state.Sequential}[l.IntN(3)]
	}
	return []state.Op{create}
}
