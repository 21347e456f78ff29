// SPDX-License-Identifier: Apache-2.0

// Package zkkoanf provides configuration from a znode or a subtree to
// github.com/knadh/koanf/v2. It does not import koanf.
//
//	config, err := zkkoanf.Subtree(ctx, m, "/app/config")
//	...
//	defer config.Close()
//	err = k.Load(config, nil)
package zkkoanf

import (
	"context"
	"errors"
	"log/slog"
	"runtime/debug"
	"slices"
	"strings"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Provider is a koanf.Provider. It keeps a copy of its znodes in a recipes.Cache,
// which continues on the next session after an expiry. So a read takes no I/O,
// works without a quorum, and is a moment behind the tree. It is safe for
// concurrent use.
type Provider struct {
	cache   *recipes.Cache
	subtree bool
	log     *slog.Logger
	life    context.Context // canceled by Close
	stop    context.CancelFunc
	watches sync.WaitGroup

	mu      sync.Mutex // guards the fields below, and orders Watch and Close
	values  []zk.Znode // as a read or a watch saw them last
	version int        // how often they have changed
	loaded  int        // the version of the last read, or of the start
}

// Znode returns a provider of the document in one znode. Load it with a parser.
// It returns once it has read the znode, which need not exist yet. ctx bounds
// only that. Errors: those of recipes.Cache.Start, and zk.ErrNoAuth.
func Znode(ctx context.Context, src zk.SessionSource, path string) (*Provider, error) {
	return start(ctx, &Provider{cache: &recipes.Cache{Session: src, Root: path, Depth: 1}})
}

// Subtree is like Znode for the znodes below path. Load it without a parser. Each
// leaf is a string: PATH/db/host is the key "db.host". A missing path is an empty
// configuration. Znodes that the session may not read are left out.
func Subtree(ctx context.Context, src zk.SessionSource, path string) (*Provider, error) {
	return start(ctx, &Provider{cache: recipes.NewCache(src, path), subtree: true})
}

func start(ctx context.Context, p *Provider) (*Provider, error) {
	// A cache would show a root that it may not read as missing.
	tree := recipes.NewTree(p.cache.Session, "/")
	if _, _, err := tree.Exists(ctx, p.cache.Root); err != nil {
		return nil, err
	}
	s, err := tree.Session(ctx)
	if err == nil {
		err = p.cache.Start(ctx)
	}
	if err != nil {
		p.cache.Close()
		return nil, err
	}
	p.load()
	p.log = s.Logger()
	p.life, p.stop = context.WithCancel(context.Background())
	return p, nil
}

// refresh takes the znodes that hold configuration from the cache. Reads call it
// too, so that a watch notices if a value that they saw is changed back.
func (p *Provider) refresh() {
	var now []zk.Znode
	for path, z := range p.cache.All() {
		// A directory stays one when it has lost its last child.
		directory := z.Data == "" && (path == p.cache.Root || z.Stat.NumChildren > 0 || z.Stat.Cversion != 0)
		if !p.subtree || !directory {
			now = append(now, z)
		}
	}
	if !slices.EqualFunc(p.values, now, func(a, b zk.Znode) bool { return a.Path == b.Path && a.Data == b.Data }) {
		p.version++
	}
	p.values = now
}

func (p *Provider) load() []zk.Znode {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refresh()
	p.loaded = p.version
	return p.values
}

// ReadBytes returns the document of a Znode provider. Errors: zk.ErrNoNode, which
// matches fs.ErrNotExist, and zk.ErrBadArguments for a Subtree.
func (p *Provider) ReadBytes() ([]byte, error) {
	if p.subtree {
		return nil, p.reject(zk.ErrBadArguments, "load a subtree without a parser")
	}
	list := p.load()
	if len(list) == 0 {
		return nil, &zk.Error{Op: "koanf", Path: p.cache.Root, Code: zk.ErrNoNode}
	}
	return []byte(list[0].Data), nil
}

// Read returns the nested keys of a Subtree provider. It never shows a part of a
// transaction. Errors: *recipes.DecodeError if the root or a znode with children
// has data, and zk.ErrBadArguments for a Znode.
func (p *Provider) Read() (map[string]any, error) {
	if !p.subtree {
		return nil, p.reject(zk.ErrBadArguments, "load a znode with a parser")
	}
	config := map[string]any{}
	for _, z := range p.load() {
		if z.Path == p.cache.Root || z.Stat.NumChildren > 0 {
			return nil, &recipes.DecodeError{Path: z.Path, Zxid: z.Stat.Mzxid, Err: errNotLeaf}
		}
		put(config, strings.TrimPrefix(z.Path[len(p.cache.Root):], "/"), z.Data)
	}
	return config, nil
}

var errNotLeaf = errors.New("only the leaves below a configuration's root may have data")

// put stores a value in nested maps.
func put(config map[string]any, path, value string) {
	name, rest, nested := strings.Cut(path, "/")
	if !nested {
		config[name] = value
		return
	}
	inner, ok := config[name].(map[string]any)
	if !ok {
		inner = map[string]any{}
		config[name] = inner
	}
	put(inner, rest, value)
}

// Watch returns at once, and from then on calls fn(nil, nil) when the
// configuration has changed, counting from the last read. A transaction is one
// change. Changes during a call of fn, or between two sessions, become one. A
// write of the same data is none.
//
// Calls do not overlap, and a panic of fn is logged. If the source has no more
// sessions, fn gets that error, and is not called again. Errors: zk.ErrClosed
// after Close, and zk.ErrBadArguments if fn is nil.
func (p *Provider) Watch(fn func(event any, err error)) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case fn == nil:
		return p.reject(zk.ErrBadArguments, "nil function")
	case p.life.Err() != nil:
		return p.reject(zk.ErrClosed, "the provider was closed")
	}
	known := p.loaded
	p.watches.Go(func() { p.watch(known, fn) })
	return nil
}

func (p *Provider) watch(known int, fn func(any, error)) {
	for _, err := range p.cache.Refreshes(p.life) {
		p.mu.Lock()
		p.refresh()
		version := p.version
		p.mu.Unlock()
		if version != known || err != nil {
			p.call(fn, err)
		}
		known = version
	}
}

func (p *Provider) call(fn func(any, error), err error) {
	defer func() {
		if v := recover(); v != nil {
			p.log.Error("koanf watch panicked", "path", p.cache.Root, "panic", v, "stack", string(debug.Stack()))
		}
	}()
	if p.life.Err() == nil {
		fn(nil, err)
	}
}

// Close stops following the tree, and waits for the functions of Watch, so they
// must not call it. Reads then return the last configuration. It is idempotent.
func (p *Provider) Close() {
	p.mu.Lock()
	p.stop()
	p.mu.Unlock()
	p.cache.Close()
	p.watches.Wait()
}

func (p *Provider) reject(code zk.Code, why string) error {
	return &zk.Error{Op: "koanf", Path: p.cache.Root, Code: code, Err: errors.New(why)}
}
