// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/util/codec"
)

// Every later version must read what a version has written, with the same
// result. The samples of a released version never change. A new version gets
// its own files, written by
//
//	go test ./internal/state -run Formats -update
var update = flag.Bool("update", false, "write the samples that are missing")

const formatsDir = "testdata/formats/"

func sample(kind, ext string, version int) string {
	return fmt.Sprintf("%s%s-v%d.%s", formatsDir, kind, version, ext)
}

// checkSample compares what this version writes with its sample.
func checkSample(t *testing.T, name string, got []byte) {
	t.Helper()
	want, err := os.ReadFile(name)
	if *update && errors.Is(err, fs.ErrNotExist) {
		want, err = got, os.WriteFile(name, got, 0o666)
	}
	if err != nil {
		t.Fatalf("%v: a new format gets its samples from go test . ./internal/state -run Formats -update", err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("a released format never changes: add a new one, as docs/internals/contributing.md says. "+
			"%s holds\n%.2000q\nand this version writes\n%.2000q", name, want, got)
	}
}

// versionsOf calls fn for the samples of each version, including the current
// one.
func versionsOf(t *testing.T, kind, ext string, fn func(t *testing.T, name string, b []byte)) {
	t.Helper()
	files, err := filepath.Glob(formatsDir + kind + "-v*." + ext)
	if err != nil || len(files) != NewestFormat {
		t.Fatalf("samples of %s: %q, %v; want %d", kind, files, err, NewestFormat)
	}
	for _, name := range files {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		fn(t, name, b)
	}
}

// The log entries of every format are written and read as in their samples.
func TestCommandsOfAllFormatsMatchTheirSamples(t *testing.T) {
	for v := range NewestFormat {
		sampleCommands(t, v+1)
	}
	versionsOf(t, "commands", "txt", readCommands)
}

// sampleCommands compares what is written while the members have agreed on a
// version.
func sampleCommands(t *testing.T, version int) {
	var b strings.Builder
	line := func(name string, bytes []byte) { fmt.Fprintf(&b, "%s %x\n", name, bytes) }
	line("stamp", AppendStamp(nil, Stamp{Now: 1_700_000_000_000, Quota: true, NoTTL: true, Format: uint64(version), Check: Checkpoint{300, 1 << 63}, Ahead: 2000, ClockStep: ClockStep{3000, 5000, 4000}}))
	line("epoch", AppendEpoch(nil, sampleEpoch()))
	line("frame", AppendBatch(nil, sampleBatch()))
	for _, q := range sampleRequests() {
		line(fmt.Sprint("request-", q.Kind), AppendRequest(nil, &q))
	}
	if version >= formatClients {
		line(fmt.Sprint("request-", ReqNumbered), AppendRequest(nil, sampleNumbered()))
	}
	if version >= formatForgetting {
		line("frame", AppendBatch(nil, &Batch{Origin: "m2", Incarnation: 3, Number: 1, Joined: 300}))
	}
	if version >= formatLeases {
		for _, q := range sampleLeaseRequests() {
			line(fmt.Sprint("request-", q.Kind), AppendRequest(nil, &q))
		}
	}
	if version >= formatSweeps {
		line(fmt.Sprint("request-", ReqSweep), AppendRequest(nil, &Request{Kind: ReqSweep, Term: 2, Sweep: Sweep{ExpiringContainers, 300, 400}}))
		line(fmt.Sprint("request-", ReqTxn), AppendRequest(nil, &Request{Kind: ReqTxn, TenDigits: true, Ops: sampleOps()[:1]}))
	}
	ops := sampleOps()
	if version >= formatClaims {
		ops = append(ops, OpClaim("/q"), Op{Kind: Claim, Path: "/q", Null: true, ACL: ReadACL()})
	}
	if version >= formatAdvance {
		ops = append(ops, opAdvance("/q", 300_000_000))
	}
	if version >= formatRuns {
		ops = append(ops, opRun(500, 4<<20), Op{Kind: ClaimRun, Path: "/q", Jobs: 1, Null: true, ACL: ReadACL()})
	}
	if version >= formatTenants {
		ops = append(ops, opRun(RunJobs(500, 20), 4<<20))
	}
	for _, o := range ops {
		line("step-"+strings.ReplaceAll(o.Kind.String(), " ", "-"), appendOp(nil, &o))
	}
	out := Outcome{Zxid: 300, Code: ErrNotEmpty, ID: 1 << 56, Steps: []Result{{Code: ErrGuard, Path: "/a"}, {Path: "/b", Stat: Stat{1, 2, 3, 4, 5, 6, 7, -1, 9, 10, 11}}}}
	line("outcome", AppendOutcome(nil, &out))
	checkSample(t, sample("commands", "txt", version), []byte(b.String()))

	r := codec.NewReader(AppendOutcome(nil, &out))
	if got := ReadOutcome(&r); r.Done() != nil || fmt.Sprint(got) != fmt.Sprint(out) {
		t.Errorf("%+v, want %+v", got, out)
	}
}

func readCommands(t *testing.T, name string, b []byte) {
	for text := range strings.Lines(string(b)) {
		what, code, _ := strings.Cut(strings.TrimSpace(text), " ")
		raw, err := hex.DecodeString(code)
		if err != nil {
			t.Fatal(err)
		}
		ok := true
		r := codec.NewReader(raw)
		switch {
		case what == "stamp":
			_, err = ReadStamp(raw)
		case what == "epoch":
			_, err = ReadEpoch(raw)
		case what == "frame":
			_, err = ReadBatch(raw)
		case strings.HasPrefix(what, "request-"):
			_, ok = ReadRequest(raw)
		case strings.HasPrefix(what, "step-"):
			ok = readOp(&r, new(Op), borrow)
		case what == "outcome":
			ReadOutcome(&r)
			err = r.Done()
		}
		if !ok || err != nil {
			t.Errorf("%s: %s cannot be read: %v", name, what, err)
		}
	}
}

func (s *State) sessionsByID() (list []*Session) {
	btreeOf(s.sessions).Ascend(func(sess *Session) bool {
		list = append(list, sess)
		return true
	})
	return list
}

// A snapshot of any version is read, and gives the state that wrote it.
func TestSnapshotsOfAllFormatsMatchTheirSamples(t *testing.T) {
	describe := func(s *State) []byte {
		var b bytes.Buffer
		for _, line := range listing(s) {
			fmt.Fprintln(&b, line)
		}
		for _, sess := range s.sessionsByID() {
			fmt.Fprintf(&b, "session {id:%d timeout:%d password:%s name:%s ids:%+v mark:%d member:%s created:%d limit:%d killed:%v}\n",
				int64(sess.ID), sess.Timeout, sess.password, sess.Name, sess.IDs, int64(sess.AttachZxid), sess.Member, sess.Created, sess.limit, sess.Killed)
			for _, k := range sess.Writes.kept {
				fmt.Fprintf(&b, "write %d of %d: %x\n", k.number, sess.Writes.Last, AppendOutcome(nil, &k.outcome))
			}
		}
		fmt.Fprintf(&b, "origins [")
		for _, o := range s.origins {
			fmt.Fprintf(&b, "{member:%s incarnation:%d last:%d kept:[", o.member, o.Incarnation, o.Last)
			for _, k := range o.Kept {
				var outcomes []string
				for _, out := range k.Outcomes {
					var steps []string
					for _, r := range out.Steps {
						st := r.Stat
						steps = append(steps, fmt.Sprintf("{code:%d path:%s stat:{czxid:%d mzxid:%d pzxid:%d ctime:%d mtime:%d version:%d cversion:%d aversion:%d owner:%d dataLength:%d numChildren:%d}}",
							int32(r.Code), r.Path, int64(st.Czxid), int64(st.Mzxid), int64(st.Pzxid), st.Ctime, st.Mtime, st.Version, st.Cversion, st.Aversion, int64(st.Owner), st.DataLength, st.NumChildren))
					}
					outcomes = append(outcomes, fmt.Sprintf("{zxid:%d code:%d steps:%v id:%d}", int64(out.Zxid), int32(out.Code), steps, int64(out.ID)))
				}
				fmt.Fprintf(&b, "{number:%d outcomes:%v}", k.Number, outcomes)
			}
			fmt.Fprint(&b, "]}")
		}
		fmt.Fprint(&b, "]\nmembers [")
		for i, m := range s.members {
			fmt.Fprintf(&b, "%s{id:%s storage:%s addr:%s removed:%v client:%s}", [...]string{"", " "}[min(i, 1)], m.ID, m.Storage, m.Addr, m.Removed, m.Client)
		}
		fmt.Fprint(&b, "]\nservers [")
		for i, v := range s.Servers {
			fmt.Fprintf(&b, "%s{id:%s voter:%v}", [...]string{"", " "}[min(i, 1)], v.ID, v.Voter)
		}
		fmt.Fprintf(&b, "]\ncluster %q zxid %d now %d term %d last %v feature %d digest %016x\n", s.Cluster, int64(s.Zxid), s.Now, s.Term, s.lastID, s.Format, s.Digest())
		return b.Bytes()
	}
	for v := range NewestFormat {
		s := sampleWorldOf(uint64(v + 1)).State
		s.ClockSteps.note(0, Stamp{Ahead: 2000, ClockStep: ClockStep{From: 1, By: 3000}})
		checkSample(t, sample("snapshot", "bin", v+1), written(t, s))
		checkSample(t, sample("snapshot", "txt", v+1), describe(s))
	}
	versionsOf(t, "snapshot", "bin", func(t *testing.T, name string, b []byte) {
		got, err := ReadSnapshot(bytes.NewReader(b))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		check(t, got)
		want, err := os.ReadFile(strings.TrimSuffix(name, "bin") + "txt")
		if err != nil {
			t.Fatal(err)
		}
		if text := describe(got); !bytes.Equal(text, want) {
			t.Errorf("%s is\n%s\nand was\n%s", name, text, want)
		}
		// A changed byte anywhere, and a truncation, are detected (P19).
		for i := 0; i < len(b); i += testsize.Scale(7, 1, 1) {
			bad := bytes.Clone(b)
			bad[i] ^= 1
			if _, err := ReadSnapshot(bytes.NewReader(bad)); err == nil {
				t.Fatalf("%s with another byte %d was read", name, i)
			}
			if _, err := ReadSnapshot(bytes.NewReader(b[:i])); err == nil {
				t.Fatalf("%s was read up to byte %d", name, i)
			}
		}
	})
	if _, err := ReadSnapshot(strings.NewReader(snapshotMagic + string(rune(NewestFormat+1)))); !errors.Is(err, ErrUnimplemented) {
		t.Errorf("a snapshot of a newer version: %v, want ErrUnimplemented", err)
	}
}
