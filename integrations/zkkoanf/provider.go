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
//
// If an ACL closes the root to the session, or closes znodes below it and no value is
// left to read, reads fail with zk.ErrNoAuth until that is over. The provider may
// notice only with its next session that a znode below the root was closed.
type Provider struct {
	mapping mapping
	log     *slog.Logger
	life    context.Context // canceled by Close
	stop    context.CancelFunc
	running sync.WaitGroup // the follower and the watches

	mu     sync.Mutex // guards the fields below, and orders Watch and Close
	now    state
	loaded int // the version of the last read, or of the start
}

// state is the configuration at one moment.
type state struct {
	values   []zk.Znode
	denied   error         // why values must not be used
	ended    error         // why no state follows
	version  int           // how often values or denied have changed
	replaced chan struct{} // closed when there is a state with news
}

// Znode returns a provider of the document in one znode. Load it with a parser.
// It returns once it has read the znode, which need not exist yet. ctx bounds
// only that. Errors: those of recipes.Cache.Start, and zk.ErrNoAuth.
func Znode(ctx context.Context, src zk.SessionSource, path string) (*Provider, error) {
	return start(ctx, src, mapping{root: path, document: true})
}

// Subtree is like Znode for the znodes below path. Load it without a parser, into a
// koanf whose delimiter is ".". Each leaf is a string: PATH/db/host is the key
// "db.host", and so is PATH/db.host. A znode that was created without data is no key
// until it is set. A missing path is an empty configuration. Beside a readable key, a
// znode that the session may not read is left out with all below it, and a warning is
// logged.
//
// A number, a bool or a duration loses its line end and its byte order mark, so "8080\n" is
// 8080. All other data stays whole.
func Subtree(ctx context.Context, src zk.SessionSource, path string) (*Provider, error) {
	return SubtreeDelim(ctx, src, path, ".")
}

// SubtreeDelim is Subtree for a koanf with another delimiter. With "/" it splits no
// name, which suits names such as "example.com". Errors: those of Znode, and
// zk.ErrBadArguments if delim is empty.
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

// publish takes the znodes that hold configuration, or the reason why there are none.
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

// end tells the watches that no change follows.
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

// ReadBytes returns the document of a Znode provider, without a UTF-8 byte order mark.
// Errors: zk.ErrNoNode, which matches fs.ErrNotExist, zk.ErrNoAuth, and
// zk.ErrBadArguments for a subtree.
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

// Read returns the nested keys of a subtree. It never shows a part of a
// transaction. Errors: *recipes.DecodeError if the root or a znode with children
// has data or if two znodes have one key, zk.ErrNoAuth, and zk.ErrBadArguments for
// a Znode.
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

// Watch returns at once, and from then on calls fn(nil, nil) when the
// configuration has changed, counting from the last read. A transaction is one
// change. Changes during a call of fn, or between two sessions, become one. A
// write of the same data is none. If an ACL locks the session out, fn gets
// zk.ErrNoAuth once, and a change when that is over.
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

// Close stops following the tree, and waits for the functions of Watch, so they
// must not call it. Reads then return the last configuration. It is idempotent.
func (p *Provider) Close() {
	p.mu.Lock()
	p.stop()
	p.mu.Unlock()
	p.running.Wait()
}

func (p *Provider) reject(code zk.Code, why string) error {
	return &zk.Error{Op: "koanf", Path: p.mapping.root, Code: code, Err: errors.New(why)}
}
