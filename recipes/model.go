// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/subtree"
)

// Model gives typed access to a family of znodes. All znodes whose paths match
// a template, such as /app/{tenant}/conf, hold a value of type T:
//
//	confs := recipes.NewModel[Config](m, "/app/{tenant}/conf")
//	err := confs.Put(ctx, "/app/acme/conf", Config{Limit: 10})
//	conf, _, err := confs.Get(ctx, "/app/acme/conf")
//
// For other operations, such as Update and Watch, get a [Value] for one path
// from [Model.Value]. Like a Value, a Model reads from one ensemble member's
// copy of the tree, so the result may be stale.
//
// A Model is a plain value, which you may copy.
//
// # Cost
//
// Get and All make local reads, and Put takes one write. [Value] documents the
// cost of its own methods.
//
// # Sharing a model with Curator
//
// Each value is stored in a persistent znode, as the bytes that the codec
// produces. Curator's ModeledFramework with a JacksonModelSerializer reads and
// writes the same bytes, unless its ModelSpec compresses them.
type Model[T any] struct {
	Session  zk.SessionSource
	Codec    Codec[T] // by default, []byte and string are stored as they are, and other types as JSON
	Template string   // a path in which {name} matches any one segment; "" matches all paths
}

// NewModel returns a Model for the znodes whose paths match template.
func NewModel[T any](src zk.SessionSource, template string) Model[T] {
	return Model[T]{Session: src, Template: template}
}

var errSlots = errors.New("braces must enclose a whole path segment, and stars are not allowed")

// names validates the template, and returns its path segments.
func (m Model[T]) names() ([]string, error) {
	err := zk.ValidPath(m.Template)
	names := strings.Split(m.Template, "/")[1:]
	for _, name := range names {
		if !slotName(name) && strings.ContainsAny(name, "{}*") && err == nil {
			err = fault.BadArgument("model", m.Template, errSlots.Error())
		}
	}
	return names, err
}

// Path builds a path from the template by replacing its placeholders with
// names, from left to right. It returns [zk.ErrBadArguments] if a name is
// invalid, or if there are more or fewer names than placeholders.
func (m Model[T]) Path(names ...string) (string, error) {
	list, err := m.names()
	if err != nil {
		return "", err
	}
	for i, name := range list {
		if !slotName(name) {
			continue
		}
		if len(names) == 0 || names[0] == "" || strings.Contains(names[0], "/") {
			return "", fault.BadArgument("model", m.Template, "each placeholder needs one valid name")
		}
		list[i], names = names[0], names[1:]
	}
	if len(names) > 0 {
		return "", fault.BadArgument("model", m.Template, "more names than placeholders")
	}
	path := "/" + strings.Join(list, "/")
	return path, zk.ValidPath(path)
}

// fits returns an error unless path matches the template.
func (m Model[T]) fits(path string) error {
	if m.Template == "" {
		return zk.ValidPath(path)
	}
	want, err := m.names()
	if err != nil {
		return err
	}
	if err := zk.ValidPath(path); err != nil {
		return err
	}
	is := strings.Split(path, "/")[1:]
	ok := len(is) == len(want)
	for i := range want {
		ok = ok && (slotName(want[i]) || want[i] == is[i])
	}
	if !ok {
		return fault.BadArgument("model", path, "it does not match "+m.Template)
	}
	return nil
}

// Value returns a [Value] for the znode at path, which offers more operations
// than the Model does. It returns [zk.ErrBadArguments] if path does not match
// the template.
func (m Model[T]) Value(path string) (*Value[T], error) {
	if err := m.fits(path); err != nil {
		return nil, err
	}
	return &Value[T]{Session: m.Session, Path: path, Codec: m.Codec}, nil
}

// Get returns the value at path, and the Stat of its znode. Besides the usual
// read errors, it can fail in these ways:
//
//   - Get returns [zk.ErrNoNode] if there is no value at path.
//   - It returns a [*DecodeError] if the data cannot be decoded. The Stat is
//     still returned.
//   - It returns [zk.ErrBadArguments] if path does not match the Model's
//     template.
func (m Model[T]) Get(ctx context.Context, path string) (x T, st zk.Stat, err error) {
	v, err := m.Value(path)
	if err == nil {
		x, st, err = v.Get(ctx)
	}
	if err == nil && cas.Unwritten(st) {
		err = fault.OpError("get model", path, zk.ErrNoNode)
	}
	return x, st, err
}

// Put stores x at path, overwriting any existing value. It creates the znode
// and its parents if they are missing. It can return [zk.ErrBadArguments] if
// path does not match the template, an error from the codec, and the usual
// write errors.
func (m Model[T]) Put(ctx context.Context, path string, x T) error {
	v, err := m.Value(path)
	if err != nil {
		return err
	}
	return v.Set(ctx, x)
}

// Check returns an error if path does not match the template, or if data cannot
// be decoded as a T. It does not read the tree. Use it as the [Rule.Check]
// function of a [Schema], to reject writes of invalid data.
func (m Model[T]) Check(path string, data []byte) error {
	if err := m.fits(path); err != nil {
		return err
	}
	if _, err := (&Value[T]{Codec: m.Codec}).codec().Decode(data); err != nil {
		return fmt.Errorf("it cannot be decoded: %w", err)
	}
	return nil
}

// Item is a copy of one znode of a Model, as yielded by [Model.All].
type Item[T any] struct {
	Path  string
	Value T // the zero value if the data could not be decoded
	Stat  zk.Stat
}

// All yields every znode that matches the template, in byte order of their
// names, from one consistent snapshot of the tree. It omits znodes that the
// session may not read.
//
// If a znode's data cannot be decoded, All yields a [*DecodeError] for that
// znode and continues with the others. Any other read error ends the iteration.
// If the Model has no template, All yields [zk.ErrBadArguments].
func (m Model[T]) All(ctx context.Context, opt ...zk.ReadOption) iter.Seq2[Item[T], error] {
	return func(yield func(Item[T], error) bool) {
		list, err := m.znodes(ctx, opt...)
		if err != nil {
			yield(Item[T]{}, err)
			return
		}
		v := &Value[T]{Codec: m.Codec}
		for _, z := range list { // the View has already ended, so a slow loop body does no harm
			x, err := v.decode(nil, z)
			if !yield(Item[T]{z.Path, x, z.Stat}, err) {
				return
			}
		}
	}
}

func (m Model[T]) znodes(ctx context.Context, opt ...zk.ReadOption) (list []zk.Znode, err error) {
	names, err := m.names()
	if err != nil {
		return nil, err
	}
	s, err := call.Session(ctx, m.Session, "model", m.Template)
	if err != nil {
		return nil, err
	}
	err = call.InView(ctx, s, func(v *zk.View) (err error) {
		list, err = find(v, "/", names, nil)
		return err
	}, opt...)
	return list, fault.PreferContextError(ctx, err)
}

// find appends the znodes below path that match the rest of the template.
func find(v *zk.View, path string, names []string, list []zk.Znode) ([]zk.Znode, error) {
	if !slotName(names[0]) {
		return visit(v, zkpath.Join(path, names[0]), names[1:], list)
	}
	err := subtree.EachChild(v, path, func(name string) (err error) {
		list, err = visit(v, zkpath.Join(path, name), names[1:], list)
		return err
	})
	if fault.NoAuth(err) {
		err = nil
	}
	return list, err
}

// visit appends to list the znodes at or below path that match the rest of the
// template. The names argument holds the template's remaining segments. If it
// is empty, the match is the znode at path itself. Otherwise visit searches
// below path.
func visit(v *zk.View, path string, names []string, list []zk.Znode) ([]zk.Znode, error) {
	if len(names) > 0 {
		return find(v, path, names, list)
	}
	z, err := v.Get(path)
	switch {
	case fault.NoNode(err) || fault.NoAuth(err):
		return list, nil
	case err != nil || cas.Unwritten(z.Stat):
		return list, err
	}
	return append(list, z), nil
}
