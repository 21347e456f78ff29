// SPDX-License-Identifier: Apache-2.0

// Package zkkoanf lets github.com/knadh/koanf/v2 load configuration from zk,
// and watch it for changes. The package does not import koanf.
//
// [Subtree] turns each leaf znode below a path into a koanf key:
//
//	config, err := zkkoanf.Subtree(ctx, m, "/app/config")
//	...
//	defer config.Close()
//	err = k.Load(config, nil)
//
// Use [Znode] instead if a single znode holds a whole document, such as JSON.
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

// Provider implements koanf.Provider. Create one with [Znode] or [Subtree]. It
// is safe for concurrent use.
//
// A Provider keeps a local copy of its znodes in a [recipes.Cache], and keeps
// updating the copy after a session has expired. Reads therefore do no I/O and
// work without a quorum, but may lag slightly behind the tree.
//
// # Access control
//
// Reads fail with [zk.ErrNoAuth] for as long as an ACL keeps the session from
// reading the znode at the Provider's path. For a subtree, they also fail if
// ACLs hide some of its znodes and no readable value remains. When the path
// becomes readable again, values that are still hidden stay, as in a Cache.
type Provider struct {
	mapping mapping
	log     *slog.Logger
	life    context.Context // canceled by Close
	stop    context.CancelFunc
	running sync.WaitGroup // the goroutines of the follower and of each Watch

	mu     sync.Mutex // guards the fields below, and orders Watch and Close
	now    state
	loaded int // now.version at the last read, or at the start
}

// state is one version of the configuration.
type state struct {
	values   []zk.Znode
	denied   error         // if not nil, access was denied and values must not be used
	ended    error         // if not nil, why the Provider has stopped following the tree
	version  int           // incremented when values change, or access is lost or regained
	replaced chan struct{} // closed when version changes or ended is set
}

// Znode returns a Provider for a document, such as JSON or YAML, that is stored
// in the znode at path. Pass the Provider to koanf's Load together with a
// parser.
//
// Znode blocks until it has read the znode, or has found that the znode does
// not exist yet. ctx limits only this first read. Znode can return
// [zk.ErrNoAuth] and the errors of [recipes.Cache.Start].
func Znode(ctx context.Context, src zk.SessionSource, path string) (*Provider, error) {
	return start(ctx, src, mapping{root: path, document: true})
}

// Subtree is like [Znode], but returns a Provider that turns each leaf znode
// below path into a key with a string value. Load it without a parser, into a
// Koanf whose delimiter is ".". These rules apply:
//
//   - The znodes PATH/db/host and PATH/db.host both map to the key "db.host".
//   - A znode that was created without data does not become a key until its
//     data is set.
//   - If path does not exist, the configuration is empty.
//   - If the session may not read a znode, that znode and everything below it
//     are left out, and a warning is logged. If that leaves no key at all,
//     reads fail with [zk.ErrNoAuth] instead.
//   - If a value is a number, a bool or a duration, its trailing newline and
//     byte order mark are removed, so that "8080\n" is read as 8080. All other
//     values are left unchanged.
func Subtree(ctx context.Context, src zk.SessionSource, path string) (*Provider, error) {
	return SubtreeDelim(ctx, src, path, ".")
}

// SubtreeDelim is like [Subtree], for a Koanf whose delimiter is delim. With
// the delimiter "/", a znode's name is never split into nested keys, which is
// useful for names such as "example.com".
//
// SubtreeDelim returns [zk.ErrBadArguments] if delim is empty, and can also
// return the errors of [Znode].
func SubtreeDelim(ctx context.Context, src zk.SessionSource, path, delim string) (*Provider, error) {
	if delim == "" {
		return nil, &zk.Error{Op: "koanf", Path: path, Code: zk.ErrBadArguments, Err: errors.New("empty delimiter")}
	}
	return start(ctx, src, mapping{root: path, delim: delim})
}

func start(ctx context.Context, src zk.SessionSource, m mapping) (*Provider, error) {
	s, err := recipes.NewTree(src, "/").Session(ctx)
	if err != nil {
		return nil, err
	}
	f := &follower{mapping: m, src: src, log: s.Logger()}
	cache, err := f.start(ctx)
	if err != nil {
		return nil, err
	}
	p := &Provider{mapping: m, log: s.Logger(), now: state{replaced: make(chan struct{})}}
	p.life, p.stop = context.WithCancel(context.Background())
	p.publish(f.last, nil)
	p.loaded = p.now.version
	p.running.Go(func() { p.end(f.run(p.life, cache, p.publish)) })
	return p, nil
}

// publish updates the Provider's state with a new copy of the znodes, or with
// the error that denied access to them. It wakes the watches only if a value
// has changed, or if access was lost or regained.
func (p *Provider) publish(all []zk.Znode, denied error) {
	values := slices.DeleteFunc(slices.Clone(all), p.mapping.isDirectory)
	p.mu.Lock()
	defer p.mu.Unlock()
	same := func(a, b zk.Znode) bool { return a.Path == b.Path && a.Data == b.Data }
	if !slices.EqualFunc(p.now.values, values, same) || (denied == nil) != (p.now.denied == nil) {
		close(p.now.replaced)
		p.now = state{version: p.now.version + 1, replaced: make(chan struct{})}
	}
	p.now.values, p.now.denied = values, denied
}

// end records why the Provider has stopped following the tree, and wakes the
// watches so that they can finish.
func (p *Provider) end(why error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.now.ended = why
	close(p.now.replaced)
}

func (p *Provider) load() ([]zk.Znode, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.loaded = p.now.version
	return p.now.values, p.now.denied
}

// ReadBytes returns the document of a Provider that was created by [Znode],
// with any leading UTF-8 byte order mark removed. It can return:
//
//   - [zk.ErrNoNode], which also matches fs.ErrNotExist, if the znode does not
//     exist.
//   - [zk.ErrNoAuth] if the session may not read the znode.
//   - [zk.ErrBadArguments] if the Provider is for a subtree.
func (p *Provider) ReadBytes() ([]byte, error) {
	if !p.mapping.document {
		return nil, p.reject(zk.ErrBadArguments, "load a subtree without a parser")
	}
	list, err := p.load()
	if err != nil {
		return nil, err
	}
	if len(list) == 0 {
		return nil, &zk.Error{Op: "koanf", Path: p.mapping.root, Code: zk.ErrNoNode}
	}
	return []byte(strings.TrimPrefix(list[0].Data, byteOrderMark)), nil
}

// Read returns the configuration of a subtree as nested maps. The result
// contains either all or none of the changes that a transaction has made. Read
// can return:
//
//   - A *[recipes.DecodeError] if the root or a znode with children has data,
//     or if two znodes map to the same key.
//   - [zk.ErrNoAuth] if ACLs deny access, as described for [Provider].
//   - [zk.ErrBadArguments] if the Provider was created by [Znode].
func (p *Provider) Read() (map[string]any, error) {
	if p.mapping.document {
		return nil, p.reject(zk.ErrBadArguments, "load a znode with a parser")
	}
	values, err := p.load()
	if err != nil {
		return nil, err
	}
	return p.mapping.nest(values)
}

// Watch arranges for fn(nil, nil) to be called whenever the configuration
// changes, and returns immediately. A change between the last read and the call
// to Watch is reported too.
//
// A zk transaction counts as one change, and a write that leaves the data as it
// was is not reported. Calls to fn never overlap, so all changes that happen
// while fn is running are reported by one later call. The same is true of
// changes that happen while the Provider is replacing an expired session. If fn
// panics, the panic is recovered and logged.
//
// fn is called with an error in two cases:
//
//   - If an ACL denies the session access, fn is called once with
//     [zk.ErrNoAuth]. When access is restored, fn is called as for a change.
//   - If the session source can provide no more sessions, for example because
//     the member was closed, fn is called with the source's error, and is never
//     called again.
//
// Watch returns [zk.ErrClosed] after Close, and [zk.ErrBadArguments] if fn is
// nil.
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
	p.running.Go(func() { p.watch(known, fn) })
	return nil
}

func (p *Provider) watch(known int, fn func(any, error)) {
	for {
		p.mu.Lock()
		now := p.now
		p.mu.Unlock()
		if now.version != known {
			p.call(fn, now.denied)
		}
		if now.ended != nil {
			p.call(fn, now.ended)
			return
		}
		known = now.version
		<-now.replaced
	}
}

func (p *Provider) call(fn func(any, error), err error) {
	defer func() {
		if v := recover(); v != nil {
			p.log.Error("koanf watch panicked", "path", p.mapping.root, "panic", v, "stack", string(debug.Stack()))
		}
	}()
	if p.life.Err() == nil {
		fn(nil, err)
	}
}

// Close stops updating the configuration. Later reads return the last known
// configuration. It is safe to call Close more than once.
//
// Close waits for running [Provider.Watch] callbacks to return, so a callback
// must not call Close.
func (p *Provider) Close() {
	p.mu.Lock()
	p.stop()
	p.mu.Unlock()
	p.running.Wait()
}

func (p *Provider) reject(code zk.Code, why string) error {
	return &zk.Error{Op: "koanf", Path: p.mapping.root, Code: code, Err: errors.New(why)}
}
