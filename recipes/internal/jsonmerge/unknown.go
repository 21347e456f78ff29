// SPDX-License-Identifier: Apache-2.0

package jsonmerge

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/zk/zk/recipes/internal/payload"
)

// WithUnknown returns next, the JSON that Value.Update is about to write,
// extended by the fields of the stored JSON that T does not have. This keeps an
// older program from erasing what a newer program wrote.
//
// To show which fields T has, the caller decodes the stored JSON into a T,
// encodes it again, and passes the result as the known argument. A key that is
// missing there may still be a second name of one of T's fields. WithUnknown
// therefore keeps only the keys with which the JSON still decodes to the new
// value.
func WithUnknown[T any](stored, known, next json.RawMessage) json.RawMessage {
	m := merger{dropped: map[unknownKey]bool{}}
	merge := func() json.RawMessage { return m.value(reflect.TypeFor[T](), 0, stored, known, next) }
	merged := merge()
	if len(m.keys) == 0 {
		return merged
	}
	unchanged := decodesLike[T](next)
	if unchanged(merged) {
		return merged
	}
	if !unchanged(next) { // the decoder varies, so only its errors can reveal a second name
		unchanged = func(data json.RawMessage) bool { return json.Unmarshal(data, new(T)) == nil }
	}
	// Each try merges and decodes the whole value, so begin with none of the
	// keys, and add as many at a time as possible.
	m.setDropped(m.keys, true)
	var restore func(keys []unknownKey)
	restore = func(keys []unknownKey) {
		m.setDropped(keys, false)
		if unchanged(merge()) {
			return
		}
		m.setDropped(keys, true)
		if half := len(keys) / 2; half > 0 {
			restore(keys[:half])
			restore(keys[half:])
		}
	}
	restore(m.keys)
	return merge()
}

// decodesLike returns a function that reports whether its argument decodes to
// the T that was encoded as next. It compares both the values and their JSON,
// because neither is enough alone: a decoder may record the time or the raw
// input, and an encoder may write a set in any order.
func decodesLike[T any](next json.RawMessage) func(json.RawMessage) bool {
	var want T
	var normalized []byte // differs from next if the decoder sorts a list, for example
	if json.Unmarshal(next, &want) == nil {
		normalized, _ = json.Marshal(want)
	}
	return func(data json.RawMessage) bool {
		var got T
		if json.Unmarshal(data, &got) != nil {
			return false
		}
		if normalized != nil && reflect.DeepEqual(got, want) {
			return true
		}
		text, err := json.Marshal(got)
		return err == nil && (bytes.Equal(text, next) || bytes.Equal(text, normalized))
	}
}

// unknownKey stands for all stored keys of one name in objects of the same type
// and depth, such as the elements of a list. They are kept or dropped together,
// so that the number of tries does not grow with the length of the list.
type unknownKey struct {
	of    reflect.Type
	depth int
	name  string
}

// merger adds the unknown keys of a stored value to its successor.
type merger struct {
	keys    []unknownKey        // all that were met, in the order of the first merge
	dropped map[unknownKey]bool // has an entry for each of keys
}

func (m *merger) setDropped(keys []unknownKey, dropped bool) {
	for _, key := range keys {
		m.dropped[key] = dropped
	}
}

// keeps records key, and reports whether to keep it.
func (m *merger) keeps(key unknownKey) bool {
	dropped, met := m.dropped[key]
	if !met {
		m.keys, m.dropped[key] = append(m.keys, key), false
	}
	return !dropped
}

// value merges one part of the value, at the given depth. t is the part's Go
// type, or nil if that is unknown.
func (m *merger) value(t reflect.Type, depth int, stored, known, next json.RawMessage) json.RawMessage {
	switch {
	case bytes.Equal(stored, known):
		return next
	case bytes.HasPrefix(next, []byte("{")):
		return m.object(t, depth, stored, known, next)
	case bytes.HasPrefix(next, []byte("[")):
		return m.list(elementType(t), depth, stored, known, next)
	}
	return next
}

func (m *merger) object(t reflect.Type, depth int, stored, known, next json.RawMessage) json.RawMessage {
	var was, knew, now payload.Object
	if json.Unmarshal(stored, &was) != nil || json.Unmarshal(known, &knew) != nil || json.Unmarshal(next, &now) != nil {
		return next
	}
	types, changed := fieldTypes(t), false
	for _, name := range slices.Sorted(maps.Keys(was)) {
		value := was[name]
		if k, found := knew.Find(name); found {
			if now[k] == nil { // the update has removed this field
				continue
			}
			name, value = k, m.value(types(k), depth+1, value, knew[k], now[k])
		} else if n, set := now.Find(name); set { // the type has this field, but omitted it as empty
			name, value = n, m.value(types(n), depth+1, value, json.RawMessage("{}"), now[n])
		} else if !m.keeps(unknownKey{t, depth, name}) {
			continue
		}
		changed = changed || !bytes.Equal(value, now[name])
		now[name] = value
	}
	if changed {
		if all, err := json.Marshal(now); err == nil {
			return all
		}
	}
	return next
}

func (m *merger) list(element reflect.Type, depth int, stored, known, next json.RawMessage) json.RawMessage {
	var was, knew, now []json.RawMessage
	if json.Unmarshal(stored, &was) != nil || json.Unmarshal(known, &knew) != nil || json.Unmarshal(next, &now) != nil {
		return next
	}
	storedAt := origins(was, knew) // the type's own decoder may have sorted or filtered the list
	knownAt := originsByID(element, knew, now)
	if knownAt == nil {
		knownAt = origins(knew, now)
		forgetReplaced(knownAt, knew, now)
	}
	for i, k := range knownAt {
		if k >= 0 && storedAt[k] >= 0 {
			now[i] = m.value(element, depth+1, was[storedAt[k]], knew[k], now[i])
		}
	}
	if all, err := json.Marshal(now); err == nil {
		return all
	}
	return next
}

// origins guesses which elements of two versions of a JSON list are the same
// element, for lists that have no IDs. For each element of after, it returns
// the element's index in before, or -1 if the element is new. It applies these
// rules in order:
//
//  1. An unchanged element is matched even if it has moved.
//  2. A changed element is matched by a key, which is a field that has a
//     different value in each element (see elementKeys).
//  3. If no element has moved, the remaining elements are matched by index. If
//     the list's length has changed, this applies only up to the last element
//     that is known to have kept its index.
//
// Any other element is new.
func origins(before, after []json.RawMessage) []int {
	p := pairing{origin: slices.Repeat([]int{-1}, len(after)), taken: make([]bool, len(before))}
	inPlace := len(before) == len(after)
	for i := range after {
		if inPlace && bytes.Equal(before[i], after[i]) {
			p.origin[i], p.taken[i] = i, true
		}
	}
	p.pairEqual(before, after)
	if slices.Contains(p.origin, -1) {
		p.pairEqual(elementKeys(before, after))
	}
	p.pairByIndex()
	return p.origin
}

// forgetReplaced changes the result of origins so that an element is new if its
// match has two or more identifying strings, and the element has none of them.
// A change of only one string may be a renaming. A string identifies the old
// elements if it is not empty, and if no two of them share a value in its field.
func forgetReplaced(origin []int, before, after []json.RawMessage) {
	was := scalarsByPath(before)
	seen, shared := map[[2]string]bool{}, map[string]bool{}
	for _, element := range was {
		maps.DeleteFunc(element, func(_ string, value json.RawMessage) bool {
			return value[0] != '"' || string(value) == `""`
		})
		for path, value := range element {
			key := [2]string{path, string(value)}
			shared[path], seen[key] = shared[path] || seen[key], true
		}
	}
	for i, from := range origin {
		if from < 0 || bytes.Equal(before[from], after[i]) {
			continue
		}
		is, identifying, kept := scalarsByPath(after[i : i+1])[0], 0, false
		for path, value := range was[from] {
			if !shared[path] {
				identifying++
				kept = kept || bytes.Equal(value, is[path])
			}
		}
		if identifying >= 2 && !kept {
			origin[i] = -1
		}
	}
}

// pairing records which elements of a list have been matched with elements of
// the list's earlier version.
type pairing struct {
	origin []int  // for each element, its index in the earlier version, or -1 if it has no match yet
	taken  []bool // for each earlier element, whether it has been matched
}

// pairEqual matches the unmatched elements that have equal texts. before and
// after hold one text for each element, which is either its whole JSON or its
// key.
func (p pairing) pairEqual(before, after []json.RawMessage) {
	free := map[string][]int{}
	for i, text := range before {
		if !p.taken[i] {
			free[string(text)] = append(free[string(text)], i)
		}
	}
	for i, text := range after {
		if same := free[string(text)]; p.origin[i] < 0 && len(same) > 0 {
			p.origin[i], p.taken[same[0]] = same[0], true
			free[string(text)] = same[1:]
		}
	}
}

// pairByIndex matches each still unmatched element of the new list with the
// element at the same index in the old list. It does nothing if any matched
// element has moved. If the lists differ in length, it stops at the last
// element that is known to have kept its index.
func (p pairing) pairByIndex() {
	end := 0
	for i, from := range p.origin {
		if from == i {
			end = i
		} else if from >= 0 {
			return
		}
	}
	if len(p.origin) == len(p.taken) {
		end = len(p.origin)
	}
	for i := range end {
		p.origin[i] = i
	}
}

// elementKeys chooses the field that best identifies the elements of a list,
// and returns that field's values in the old and the new version of the list. A
// field qualifies only if no two elements of the same version have the same
// value in it. If no field qualifies, elementKeys returns nil. The new version
// (after) must not be empty.
//
// As the identifying field, elementKeys prefers one called Name or ID, then a
// string field, and then a number field. Among several fields of the same kind,
// it takes one whose values are the same, index by index, in both versions of
// the list. If there is none, it takes the first.
func elementKeys(before, after []json.RawMessage) (old, now []json.RawMessage) {
	was, is := scalarsByPath(before), scalarsByPath(after)
	for _, paths := range keyFields(after) {
		for _, path := range paths {
			from, to := distinctValues(was, path), distinctValues(is, path)
			if from == nil || to == nil {
				continue
			}
			if slices.EqualFunc(from, to, slices.Equal) {
				return from, to
			}
			if old == nil {
				old, now = from, to
			}
		}
		if old != nil {
			break
		}
	}
	return old, now
}

// keyFields returns the paths of the fields that could identify a list's
// elements, in three groups from the most likely to the least: fields called ID
// or Name, other strings, and numbers. It inspects the first two elements,
// because one of them may omit its key as empty.
func keyFields(list []json.RawMessage) [][]string {
	var named, texts, numbers []string
	add := func(path string, value json.RawMessage) {
		switch {
		case path == "/id" || path == "/name":
			named = append(named, path)
		case value[0] == '"':
			texts = append(texts, path)
		default:
			numbers = append(numbers, path)
		}
	}
	for _, element := range list[:min(2, len(list))] {
		eachScalar(element, "", add)
	}
	return [][]string{named, texts, numbers}
}

// scalarsByPath returns, for each element of list, a map from field path to
// value that holds the element's strings and numbers.
func scalarsByPath(list []json.RawMessage) []map[string]json.RawMessage {
	objects := make([]map[string]json.RawMessage, len(list))
	for i, text := range list {
		objects[i] = map[string]json.RawMessage{}
		eachScalar(text, "", func(path string, value json.RawMessage) { objects[i][path] = value })
	}
	return objects
}

// eachScalar calls visit for each string and number in a JSON object and in its
// nested objects, in the order in which they appear. The paths are in lower
// case, because package json ignores case when it decodes.
func eachScalar(object json.RawMessage, prefix string, visit func(path string, value json.RawMessage)) {
	d := json.NewDecoder(bytes.NewReader(object))
	if open, _ := d.Token(); open != json.Delim('{') {
		return
	}
	for d.More() {
		token, _ := d.Token()
		name, ok := token.(string)
		var value json.RawMessage
		if !ok || d.Decode(&value) != nil {
			return
		}
		path := prefix + "/" + strings.ToLower(name)
		switch first := value[0]; {
		case first == '{':
			eachScalar(value, path, visit)
		case first == '"' || first == '-' || '0' <= first && first <= '9':
			visit(path, value)
		}
	}
}

// distinctValues returns the value of the named field in each object, or nil if
// two objects have the same value.
func distinctValues(objects []map[string]json.RawMessage, name string) (values []json.RawMessage) {
	seen := map[string]bool{}
	for _, object := range objects {
		value := object[name]
		if seen[string(value)] {
			return nil
		}
		seen[string(value)] = true
		values = append(values, value)
	}
	return values
}
