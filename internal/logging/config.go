// SPDX-License-Identifier: Apache-2.0

package logging

import (
	"fmt"
	"log/slog"
	"reflect"
	"slices"
)

// Config returns the exported fields of a struct that are set, without the values
// of those named secret. A field that refers to an object shows only its type: the
// object may have credentials too, and other goroutines may be changing it.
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
			shown = Config(v.Interface())
		default:
			shown = v.Interface()
		}
		attrs = append(attrs, slog.Any(field.Name, shown))
	}
	return slog.GroupValue(attrs...)
}
