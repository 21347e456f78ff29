// SPDX-License-Identifier: Apache-2.0

package jsonmerge

import (
	"encoding/json"
	"math/big"
	"net/netip"
	"os"
	"reflect"
	"regexp"
	"testing"
	"time"
)

func TestCopyOwnsEmbeddedStructsAndBigNumbers(t *testing.T) {
	type limits struct{ Seats map[string]int }
	type owners struct{ Names []string }
	type wei big.Int
	type plan struct {
		limits
		*owners
		Budget *big.Int
		Fee    wei
		Share  *big.Rat
		Rate   *big.Float
	}
	create := func() plan {
		return plan{
			limits{map[string]int{"free": 3}}, &owners{[]string{"ada"}},
			big.NewInt(1000), wei(*big.NewInt(5)), big.NewRat(1, 3), big.NewFloat(1.5),
		}
	}
	original := create()
	own, _ := DeepCopy(original)
	if !reflect.DeepEqual(own, original) {
		t.Fatalf("got the copy %+v, want %+v", own, original)
	}
	own.Seats["free"], own.Names[0] = 8, "bob"
	own.Budget.Sub(own.Budget, big.NewInt(300))
	(*big.Int)(&own.Fee).SetInt64(6)
	own.Share.SetFrac64(2, 5)
	own.Rate.SetInt64(7)
	if want := create(); !reflect.DeepEqual(original, want) {
		t.Errorf("a change of the copy made the original %+v, want %+v", original, want)
	}
}

func TestCopyKeepsTheIdentityOfOtherUnexportedData(t *testing.T) {
	type handles struct {
		At  time.Time
		Out os.File // embeds a pointer
	}
	original := handles{time.Now(), *os.Stderr}
	if own, _ := DeepCopy(original); own != original {
		t.Error("the copy has a location or a file of its own, want those of the original")
	}
}

// sealedList keeps its data in an unexported field.
type sealedList struct{ items []string }

func (l sealedList) MarshalJSON() ([]byte, error)  { return json.Marshal(l.items) }
func (l *sealedList) UnmarshalJSON(b []byte) error { return json.Unmarshal(b, &l.items) }

type sealedSet struct{ has map[string]bool }

type password struct{ text []byte }

func (password) MarshalJSON() ([]byte, error)    { return []byte(`"AAAA"`), nil }
func (p *password) UnmarshalJSON(b []byte) error { return json.Unmarshal(b, &p.text) }

type viaJSON[T any] struct{}

func (viaJSON[T]) Encode(v T) ([]byte, error) { return json.Marshal(v) }
func (viaJSON[T]) Decode(b []byte) (v T, err error) {
	err = json.Unmarshal(b, &v)
	return v, err
}

func TestCopyUsesTheCodecUnlessItChangesTheValue(t *testing.T) {
	list := sealedList{[]string{"a"}}
	if Copy(list, viaJSON[sealedList]{}).items[0] = "b"; list.items[0] != "a" {
		t.Error("a change of the copy has reached the original")
	}
	empty := sealedSet{map[string]bool{}}
	if Copy(empty, viaJSON[sealedSet]{}).has["a"] = true; len(empty.has) > 0 {
		t.Error("an addition to the copy has reached the empty original")
	}
	if got := Copy(password{[]byte("secret")}, viaJSON[password]{}); string(got.text) != "secret" {
		t.Errorf("got the password %q, want the one that the encoder hides", got.text)
	}
}

func TestCopyTakesOnlySealedDataFromTheCodec(t *testing.T) {
	type settings struct {
		Lists map[string][]*sealedList
		At    time.Time
		Token string `json:"-"`
		Any   any
	}
	at := time.Now()
	create := func() settings { return settings{map[string][]*sealedList{"k": {{[]string{"a"}}}}, at, "token", 7} }
	original := create()
	own := Copier(original, viaJSON[settings]{})()
	if !reflect.DeepEqual(own, original) {
		t.Errorf("got the copy %+v, want %+v", own, original)
	}
	if own.Lists["k"][0].items[0] = "b"; !reflect.DeepEqual(original, create()) {
		t.Error("a change of the copy has reached the original")
	}
}

func TestOrdinaryValuesNeedNoCodec(t *testing.T) {
	type rule struct {
		At      time.Time
		Zone    *time.Location
		From    netip.Prefix
		Pattern *regexp.Regexp
		Budget  *big.Int
		cache   map[string]int
	}
	r := rule{time.Now(), time.FixedZone("x", 60), netip.MustParsePrefix("fd00::/8"), regexp.MustCompile("a"), big.NewInt(1), map[string]int{}}
	if _, whole := DeepCopy(r); !whole {
		t.Error("the value would be decoded for each copy, want it copied field by field")
	}
}
