// SPDX-License-Identifier: Apache-2.0

package bytesize

import (
	"errors"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

// Size is a number of bytes. It implements pflag.Value, so it can be used as a
// command-line flag.
type Size int64

// units maps each unit suffix, in lower case, to its number of bytes. Bare
// letters such as G are not accepted, because tools disagree on whether G means
// GB or GiB.
var units = map[string]int64{
	"b": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12, "kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40,
}

var withUnit = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?([a-z]+)$`)

// Set parses a size. The text is either an integer as Go and Java write it,
// such as 4096 or 0xfffff, or a decimal number with a unit, such as 1.5GiB. The
// result is rounded down to whole bytes.
func (s *Size) Set(text string) error {
	if n, err := strconv.ParseInt(text, 0, 64); err == nil {
		*s = Size(n)
		return nil
	}
	m := withUnit.FindStringSubmatch(strings.ToLower(text))
	if m == nil || units[m[2]] == 0 {
		return errors.New("expected bytes, or a number with a unit: KiB, MiB, GiB, TiB, kB, MB, GB or TB")
	}
	exact, _ := new(big.Rat).SetString(m[1])
	exact.Mul(exact, big.NewRat(units[m[2]], 1))
	n := new(big.Int).Quo(exact.Num(), exact.Denom())
	switch {
	case !n.IsInt64():
		return errors.New("it is too large")
	case n.Sign() == 0 && exact.Sign() != 0: // rounding down to 0 would often mean "no limit"
		return errors.New("it is less than a byte")
	}
	*s = Size(n.Int64())
	return nil
}

// String returns the number of bytes.
func (s Size) String() string { return strconv.FormatInt(int64(s), 10) }

// Type returns the name that a flag's help shows for the value.
func (Size) Type() string { return "size" }
