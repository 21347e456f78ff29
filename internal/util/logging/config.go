// SPDX-License-Identifier: Apache-2.0

package logging

import (
	"fmt"
	"log/slog"
	"reflect"
	"slices"
)

// Config formats a configuration struct for logging. The result is a slog group
// of the exported fields that are not zero. The secret arguments are the names
// of fields whose values must be replaced with "REDACTED".
//
// For an interface, pointer or function field, only the type is shown. The
// object that the field refers to may contain credentials too, and other
// goroutines may be modifying it.
func Config(config any, secret ...string) slog.Value {
	var attrs []slog.Attr
	for field, v := range reflect.ValueOf(config).Fields() {
		var shown any
		switch kind := v.Kind(); {
		case !field.IsExported() || v.IsZero():
			continue
		case slices.Contains(secret, field.Name):
			shown = "REDACTED"
		case kind == reflect.Interface || kind == reflect.Pointer || kind == reflect.Func:
			shown = fmt.Sprintf("%T", v.Interface())
		case kind == reflect.Struct:
			shown = Config(v.Interface(), secret...)
		default:
			shown = v.Interface()
		}
		attrs = append(attrs, slog.Any(field.Name, shown))
	}
	return slog.GroupValue(attrs...)
}
