// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// The stored form never changes without a new checksumVersion.
func TestChecksumFormatIsStable(t *testing.T) {
	l := checksumEntry(&raft.Log{Index: 7, Term: 3, Type: raft.LogConfiguration, Data: []byte("data"), Extensions: []byte("ext"), AppendedAt: time.Now()})
	if got := hex.EncodeToString(l.Extensions); got != "65787401a8aba9c9" {
		t.Errorf("the extensions are %s, want %q", got, "65787401a8aba9c9")
	}
	if got := hex.EncodeToString(checksumValue([]byte("key"), []byte("value"))); got != "76616c756501f88e4851" {
		t.Errorf("the value is %s, want %q", got, "76616c756501f88e4851")
	}
	if !l.AppendedAt.IsZero() {
		t.Error("a field without a checksum is stored")
	}
}

// Whatever the underlying store returns, it causes no panic, and no entry
// passes without its checksum.
func FuzzEntry(f *testing.F) {
	for _, l := range []*raft.Log{entry(1, 2, "data"), {Index: 1}, {Index: 9, Term: 1 << 60, Type: raft.LogBarrier, Extensions: make([]byte, 40)}} {
		s := checksumEntry(l)
		f.Add(s.Index, s.Term, byte(s.Type), s.Data, s.Extensions)
	}
	f.Add(uint64(0), uint64(0), byte(0), []byte(nil), []byte(nil))
	f.Add(uint64(5), uint64(1), byte(0), []byte("x"), []byte{checksumVersion, 0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, index, term uint64, kind byte, data, ext []byte) {
		stored := raft.Log{Index: index, Term: term, Type: raft.LogType(kind), Data: data, Extensions: ext}
		l, err := verifyEntry(index, &stored)
		if err != nil {
			if !is[*CorruptError](err) || !reflect.DeepEqual(l, raft.Log{}) {
				t.Errorf("got %+v, %v, want a CorruptError and no entry", l, err)
			}
			return
		}
		if again := checksumEntry(&l); !bytes.Equal(again.Extensions, ext) || !bytes.Equal(again.Data, data) {
			t.Errorf("%+v is read as %+v, which is %+v; want it to encode to the same bytes", stored, l, again)
		}
		if _, err := verifyEntry(index+1, &stored); err == nil {
			t.Error("the entry is accepted under the next index, want an error")
		}
	})
}

func FuzzValue(f *testing.F) {
	f.Add([]byte("key"), checksumValue([]byte("key"), []byte("value")))
	f.Add([]byte("key"), checksumValue([]byte("ke"), []byte("yvalue")))
	f.Add([]byte(""), checksumValue(nil, nil))
	f.Add([]byte(""), []byte{})
	f.Fuzz(func(t *testing.T, key, b []byte) {
		val, err := verifyValue(key, b)
		if err != nil {
			if !is[*CorruptError](err) || val != nil {
				t.Errorf("got %x, %v, want a CorruptError and no value", val, err)
			}
			return
		}
		if !bytes.Equal(checksumValue(key, val), b) {
			t.Errorf("%x is read as %x, want it to encode to the same bytes", b, val)
		}
	})
}
