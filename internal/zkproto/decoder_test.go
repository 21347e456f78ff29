// SPDX-License-Identifier: Apache-2.0

package zkproto

import (
	"bytes"
	"encoding/hex"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/zk/zk"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var errBad = errors.New("bad")

// readers has each method that reads a field.
var readers = map[string]func(*Decoder) any{
	"Byte":         func(d *Decoder) any { return d.Byte() },
	"Bool":         func(d *Decoder) any { return d.Bool() },
	"Int":          func(d *Decoder) any { return d.Int() },
	"Long":         func(d *Decoder) any { return d.Long() },
	"Text":         func(d *Decoder) any { return d.Text() },
	"NullableText": func(d *Decoder) any { return d.NullableText() },
	"Buffer":       func(d *Decoder) any { return d.Buffer() },
	"Texts":        func(d *Decoder) any { return d.Texts() },
	"ACL":          func(d *Decoder) any { return d.ACL() },
	"Stat":         func(d *Decoder) any { return d.Stat() },
}

// fields are whole fields, in hex. A want of nil means malformed.
var fields = []struct {
	reader, hex string
	want        any
}{
	{"Byte", "42", byte('B')},
	{"Bool", "00", false},
	{"Bool", "02", true},
	{"Int", "fffffffe", int32(-2)},
	{"Long", "0102030405060708", int64(0x0102030405060708)},
	{"Text", "00000002 2f61", "/a"},
	{"Text", "00000000", ""},
	{"Text", "ffffffff", nil},
	{"Text", "7fffffff 61", nil},
	{"NullableText", "ffffffff", ""},
	{"NullableText", "fffffffe", nil},
	{"Buffer", "ffffffff", []byte(nil)},
	{"Buffer", "00000000", []byte{}},
	{"Buffer", "00000001 07", []byte{7}},
	{"Buffer", "80000000", nil},
	{"Texts", "00000002 00000001 61 00000000", []string{"a", ""}},
	{"Texts", "ffffffff", []string(nil)},
	{"Texts", "fffffffe", nil},
	{"Texts", "00000001 ffffffff", nil},
	{"Texts", "7fffffff 00000000", nil},
	{"ACL", "00000001 00000001 00000004 61757468 ffffffff", []zk.ACL{{Perm: zk.PermRead, Scheme: "auth"}}},
	{"ACL", "ffffffff", []zk.ACL(nil)},
	{"ACL", "7fffffff 00000001 00000000 00000000", nil},
	{
		"Stat", `0000000000000001 0000000000000002 0000000000000003 0000000000000004 00000005 00000006 00000007
		0000000000000008 00000009 0000000a 000000000000000b`,
		zk.Stat{
			Czxid: 1, Mzxid: 2, Ctime: time.UnixMilli(3), Mtime: time.UnixMilli(4), Version: 5, Cversion: 6,
			Aversion:       7,
			EphemeralOwner: 8, DataLength: 9, NumChildren: 10, Pzxid: 11,
		},
	},
}

func unhex(t testing.TB, s string) []byte {
	b, err := hex.DecodeString(strings.Join(strings.Fields(s), ""))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestFields(t *testing.T) {
	for _, f := range fields {
		d := NewDecoder(unhex(t, f.hex), errBad)
		got := readers[f.reader](d)
		if f.want == nil && d.Err() != errBad || f.want != nil && (d.Err() != nil || !reflect.DeepEqual(got, f.want)) {
			t.Errorf("%s of %s: %#v, %v; want %#v, or errBad if that is nil", f.reader, f.hex, got, d.Err(), f.want)
		}
		if len(d.Rest()) > 0 {
			t.Errorf("%s of %s leaves %x, want nothing", f.reader, f.hex, d.Rest())
		}
	}
}

// A caller that appends to a buffer must not overwrite the next field.
func TestBufferHasNoRoom(t *testing.T) {
	if b := NewDecoder(unhex(t, "00000001 07 08"), errBad).Buffer(); cap(b) != 1 {
		t.Errorf("room for %d bytes, want 1", cap(b))
	}
}

// FuzzDecoder reads any input as each kind of field. A field depends on its own
// bytes alone, and needs all of them. A failure is final.
func FuzzDecoder(f *testing.F) {
	for _, field := range fields {
		f.Add(unhex(f, field.hex+"ff"))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		for name, read := range readers {
			d := NewDecoder(b, errBad)
			got := read(d)
			if v := reflect.ValueOf(got); v.Kind() == reflect.Slice && v.Cap() > len(b) {
				t.Fatalf("%s: room for %d items from %d bytes, want no more items than bytes", name, v.Cap(), len(b))
			}
			if d.Err() != nil {
				if len(d.Rest()) > 0 || d.Byte() != 0 || d.Buffer() != nil || d.Count(1) != 0 || d.Err() != errBad {
					t.Fatalf("%s: reads on after a failure", name)
				}
				continue
			}
			own, ok := bytes.CutSuffix(b, d.Rest())
			if !ok || len(own) == 0 {
				t.Fatalf("%s leaves %x, want a proper suffix of its input", name, d.Rest())
			}
			d = NewDecoder(own, errBad)
			if !reflect.DeepEqual(read(d), got) || d.Err() != nil {
				t.Fatalf("%s depends on what follows it", name)
			}
			d = NewDecoder(own[:len(own)-1], errBad)
			read(d)
			if d.Err() == nil {
				t.Fatalf("%s is read without its last byte", name)
			}
		}
	})
}
