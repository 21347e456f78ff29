// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// cronSpec has the same fields as SpecSchedule in github.com/robfig/cron/v3. A
// SpecSchedule does not keep its cron expression and has no String method, so
// describeSchedule converts it to a cronSpec to read its fields without
// importing that module. Each integer is a bit set of the values that match.
type cronSpec struct {
	Second, Minute, Hour, Dom, Month, Dow uint64
	Location                              *time.Location
}

// cronStar is the bit that is set in a cronSpec field that was written as "*".
const cronStar = 1 << 63

// describeSchedule returns the description of s for CronStatus.Schedule, or ""
// if it cannot describe s.
func describeSchedule(s Schedule) string {
	if s, ok := s.(fmt.Stringer); ok {
		return s.String()
	}
	v := reflect.Indirect(reflect.ValueOf(s))
	switch spec := reflect.TypeFor[cronSpec](); {
	case !v.IsValid():
	case v.CanConvert(spec):
		return v.Convert(spec).Interface().(cronSpec).expression()
	case v.Type().String() == "cron.ConstantDelaySchedule":
		return fmt.Sprint("@every ", v.FieldByName("Delay"))
	}
	return ""
}

// expression returns a cron expression that is equivalent to the expression
// from which c was parsed.
func (c cronSpec) expression() string {
	var fields []string
	if c.Location != nil && c.Location != time.Local {
		fields = append(fields, "CRON_TZ="+c.Location.String())
	}
	if c.Second != 1 { // a standard expression has no seconds field, and implies second 0
		fields = append(fields, cronField(c.Second, 0, 59))
	}
	return strings.Join(append(fields,
		cronField(c.Minute, 0, 59), cronField(c.Hour, 0, 23),
		cronField(c.Dom, 1, 31), cronField(c.Month, 1, 12), cronField(c.Dow, 0, 6)), " ")
}

// cronField formats one field of a cron expression. set is a bit set of the
// matching values, which range from low to high. The result is "*", a step such
// as "*/5", or a list of numbers and ranges.
func cronField(set uint64, low, high int) string {
	if set&cronStar != 0 {
		return "*"
	}
	for step := 2; low+2*step <= high+1; step++ {
		var stepped uint64
		for n := low; n <= high; n += step {
			stepped |= 1 << n
		}
		if set == stepped {
			return "*/" + strconv.Itoa(step)
		}
	}
	var ranges []string
	for n := low; n <= high; n++ {
		if set&(1<<n) == 0 {
			continue
		}
		text, first := strconv.Itoa(n), n
		for set&(1<<(n+1)) != 0 {
			n++
		}
		if n > first {
			text += "-" + strconv.Itoa(n)
		}
		ranges = append(ranges, text)
	}
	return strings.Join(ranges, ",")
}
