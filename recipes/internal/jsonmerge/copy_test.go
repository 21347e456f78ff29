// SPDX-License-Identifier: Apache-2.0

package jsonmerge

import (
	"math/big"
	"os"
	"reflect"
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
	own := DeepCopy(original)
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
	if original := (handles{time.Now(), *os.Stderr}); DeepCopy(original) != original {
		t.Error("the copy has a location or a file of its own, want those of the original")
	}
}
