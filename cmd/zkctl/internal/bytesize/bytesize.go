// SPDX-License-Identifier: Apache-2.0

package bytesize

import (
	"errors"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

// Size is a number of bytes. It is a pflag.Value.
type Size int64

// units has the suffixes in lower case. Bare letters such as G are missing,
// because tools disagree on whether that is GB or GiB.
var units = map[string]int64{
	"b": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12, "kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40,
}

var withUnit = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?([a-z]+)$`)

// Set reads an integer as Go and Java write it, or a decimal number with a unit.
// It drops a fraction of a byte.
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
	case n.Sign() == 0 && exact.Sign() != 0: // 0 often means no limit
		return errors.New("it is less than a byte")
	}
	*s = Size(n.Int64())
	return nil
}

// String returns the number of bytes.
func (s Size) String() string { return strconv.FormatInt(int64(s), 10) }

// Type names the value in the help of a flag.
func (Size) Type() string { return "size" }
