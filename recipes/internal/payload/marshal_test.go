// SPDX-License-Identifier: Apache-2.0

package payload

import (
	"encoding/json"
	"errors"
	"math/big"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
)

type (
	hidden   struct{ to string }
	optional struct {
		To string `json:",omitempty"`
	}
	chained struct {
		*chained
		to string
	}
	selfEncoded    struct{ to string }
	pointerEncoded struct{ to string }
	emptyMessage   struct{ sizeCache int32 }
	thread         struct { // only a type further round the cycle can lose data
		Replies []thread
		Next    *reply
	}
	reply struct {
		Thread *thread
		Mail   *hidden
	}
	ring struct {
		Next  *ring `json:",omitzero"`
		Empty struct{}
		Note  any
	}
)

func (selfEncoded) MarshalJSON() ([]byte, error)     { return []byte("{}"), nil }
func (*pointerEncoded) MarshalJSON() ([]byte, error) { return []byte("{}"), nil }
func (*emptyMessage) ProtoMessage()                  {}
func (*ring) IsZero() bool                           { return true }

func TestMarshalRejectsStructsThatLoseAllData(t *testing.T) {
	mail := hidden{"ada"}
	var boxed any = &mail
	chain := &chained{to: "ada"}
	chain.chained = chain
	type Letter struct{ Mail hidden }
	var deep any = mail
	for range plainDepth + 1 {
		deep = []any{map[string]any{"in": deep}}
	}
	for _, v := range []any{
		mail, &mail, &boxed, []hidden{{}, mail}, [1]hidden{mail}, map[string]*hidden{"a": &mail, "b": nil}, chain,
		errors.New("x"), Letter{mail}, struct{ *Letter }{&Letter{mail}},
		pointerEncoded{"ada"}, *big.NewInt(1), // JSON does not call the methods of their pointers.
		&struct {
			sync.Mutex
			hidden
		}{hidden: mail},
		struct {
			Rest map[string]any `json:",embed"` //nolint:staticcheck // an option of Go 1.27
		}{map[string]any{"mail": mail}},
		map[string]any{"list": []any{1, nil, mail}}, map[int]any{1: mail}, deep, &thread{Replies: []thread{{Next: &reply{Mail: &mail}}}},
		map[string]any{"mail": mail}, url.URL{User: url.UserPassword("ada", "secret")},
	} {
		if data, err := Marshal(v); !errors.Is(err, zk.ErrBadArguments) {
			t.Errorf("a %T: got %s, %v, want ErrBadArguments", v, data, err)
		}
	}
}

func TestMarshalAcceptsOtherValues(t *testing.T) {
	cycle := &ring{}
	cycle.Next = cycle
	loop := map[string]any{}
	loop["a"], loop["b"] = loop, []any{loop, loop}
	locked := &struct {
		sync.Mutex
		Mu sync.Mutex
	}{}
	locked.Lock()
	defer locked.Unlock()
	locked.Mu.Lock()
	defer locked.Mu.Unlock()
	for _, v := range []any{
		nil, "{}", struct{}{}, &struct{}{}, hidden{}, &hidden{}, (*hidden)(nil), map[string]struct{}{"a": {}},
		optional{}, time.Now(), big.NewInt(1), cycle, ring{Next: &ring{Note: loop}}, locked, &emptyMessage{1},
		url.URL{Host: "example.com"}, struct{ Zone *time.Location }{}, map[string]any{"error": errors.New("down")},
		selfEncoded{"ada"}, &pointerEncoded{"ada"}, []pointerEncoded{{"ada"}}, struct{ selfEncoded }{selfEncoded{"ada"}},
		struct {
			*optional
			cached hidden
		}{cached: hidden{"ada"}},
		struct {
			Token hidden `json:"-"`
		}{hidden{"secret"}},
	} {
		if _, err := Marshal(v); err != nil {
			t.Errorf("a %T: got %v, want no error", v, err)
		}
	}
}

// unset says that it is zero, although it is not.
type unset struct{ stale int }

func (unset) IsZero() bool { return true }

func TestMarshalIgnoresFieldsThatAreNotStored(t *testing.T) {
	type User struct{ Zone *time.Location }
	type mail struct {
		User
		Zone, Text string
		Limit      unset `json:",omitzero"`
	}
	for _, text := range []string{"Hello", "Hello {}"} {
		if _, err := Marshal(mail{User{time.UTC}, "UTC", text, unset{1}}); err != nil {
			t.Errorf("with the text %q: got %v, want no error", text, err)
		}
	}
}

// Invoice and refund have the form that protoc-gen-go gives to opaque messages,
// without and with field presence.
type (
	Invoice struct {
		cents     int64       `protobuf:"varint,1,opt,name=cents,proto3"`
		parts     *[]*Invoice `protobuf:"bytes,2,rep,name=parts"`
		payer     any         `protobuf_oneof:"payer"`
		sizeCache int32
	}
	refund struct {
		cents                  int64 `protobuf:"varint,1,opt,name=cents"`
		XXX_raceDetectHookData struct{}
		XXX_presence           [1]uint32
	}
	wrappedInvoice struct{ *Invoice }
)

func (*Invoice) ProtoMessage()                      {}
func (*refund) ProtoMessage()                       {}
func (wrappedInvoice) MarshalJSON() ([]byte, error) { return []byte(`{"cents":1}`), nil }

func TestMarshalRejectsOpaqueMessagesThatHoldData(t *testing.T) {
	full := &Invoice{cents: 1}
	type noted struct {
		*Invoice
		Note string
	}
	for _, v := range []any{
		full, &Invoice{payer: "ada"}, &Invoice{parts: &[]*Invoice{{}}}, &refund{cents: 1, XXX_presence: [1]uint32{1}},
		map[string]any{"args": full}, noted{full, "due"},
	} {
		if data, err := Marshal(v); !errors.Is(err, zk.ErrBadArguments) || !strings.Contains(err.Error(), "protojson") {
			t.Errorf("a %T: got %s, %v, want ErrBadArguments that names protojson", v, data, err)
		}
	}
	for _, v := range []any{
		&Invoice{sizeCache: 1}, &Invoice{parts: &[]*Invoice{}}, &refund{XXX_presence: [1]uint32{1}},
		noted{}, wrappedInvoice{full},
		struct {
			*Invoice `json:"-"`
		}{full},
	} {
		if _, err := Marshal(v); err != nil {
			t.Errorf("a %T: got %v, want no error", v, err)
		}
	}
}

type (
	item struct {
		SKU   string
		Count int
		Added time.Time
	}
	order struct {
		ID     string
		Labels map[string]string
		Items  []item
		ByName map[string]*item
		Parent *order
	}
	webhook struct {
		Target url.URL
		Items  []item
		Body   map[string]any
	}
)

// ordinary returns values of types that programs commonly store.
func ordinary() map[string]any {
	one := item{"a-1", 2, time.Unix(1e9, 0).UTC()}
	o, body := order{ID: "o", Labels: map[string]string{"a": "b"}, ByName: map[string]*item{}}, map[string]any{}
	for i := range 20 {
		o.Items, o.ByName[strconv.Itoa(i)] = append(o.Items, one), new(one)
		body[strconv.Itoa(i)] = []any{"text", 1.5, true, map[string]any{"id": 7.0, "tags": []any{"x", nil}}}[i%4]
	}
	return map[string]any{
		"flat": one, "maps of structs": o, "decoded JSON": body,
		"mixed": webhook{url.URL{Host: "example.com"}, o.Items, map[string]any{"id": 7, "user": "ada"}},
	}
}

func TestChecksOfOrdinaryValuesAllocateNothing(t *testing.T) {
	for name, v := range ordinary() {
		if n := testing.AllocsPerRun(10, func() { _ = check(v) }); n > 0 {
			t.Errorf("%s: got %v allocations, want 0", name, n)
		}
	}
}

func BenchmarkMarshal(b *testing.B) {
	for name, v := range ordinary() {
		for by, marshal := range map[string]func(any) ([]byte, error){"json": json.Marshal, "payload": Marshal} {
			b.Run(name+"/"+by, func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					if _, err := marshal(v); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}

type (
	notice struct {
		Text string
		To   any `protobuf_oneof:"to"`
	}
	noticeByMail struct{ Mail string }
)

func (*notice) ProtoMessage() {}

func TestMarshalRejectsAOneofThatIsSet(t *testing.T) {
	if _, err := Marshal(&notice{Text: "hello"}); err != nil {
		t.Errorf("without the oneof: got %v, want no error", err)
	}
	set := &notice{To: &noticeByMail{"ada"}}
	for _, v := range []any{set, map[string][]*notice{"a": {set}}, struct{ *notice }{set}} {
		if _, err := Marshal(v); !errors.Is(err, zk.ErrBadArguments) || !strings.Contains(err.Error(), "oneof To") {
			t.Errorf("%T: got %v, want ErrBadArguments that names the oneof", v, err)
		}
	}
}
