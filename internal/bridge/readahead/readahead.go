// SPDX-License-Identifier: Apache-2.0

// Package readahead lets a recipe send several reads of a Go client in one round
// trip. The recipe announces the reads that it expects to make, and then makes
// them one after another, exactly as it does on a member:
//
//	ctx, ahead := readahead.Begin(ctx, s)
//	ahead.Expect(readahead.Exists(a), readahead.Get(b)) // sends both requests
//	s.Exists(ctx, a)                                    // waits for the first reply
//	s.GetString(ctx, b)                                 // finds the second reply
//
// The requests are ordinary ones, so a wrong guess costs a request and changes no
// result. On a member, where reads are local, nothing is read ahead.
package readahead

import "context"

// A Batch holds the replies to the reads that were announced. Only a call whose
// context has the Batch can use them.
//
// A reply answers the next matching read with that context, however much later
// that read is made. A caller that waits must therefore call Forget, or use another
// context. A write, a watch or a Sync with the context calls Forget too, because
// the reads that follow such a call must not be older than it.
type Batch interface {
	// Expect sends reads without waiting for their replies. The member makes them
	// in the given order, and before any later request.
	Expect(reads ...Read)

	// Missed reports whether any read with the context has needed a request of its
	// own. Such a read is newer than the replies that the Batch had at the time.
	Missed() bool

	// Forget discards the replies.
	Forget()
}

// Kind names a method of zk.Session or zk.View.
type Kind uint8

// The kinds of read. For a listing, only the first page is read ahead.
const (
	KindGet Kind = iota
	KindExists
	KindNames
	KindSequential
	KindPreceding
	KindFront
	KindViewGet
)

// Read describes one call. Its path is relative to the session, as in the call.
type Read struct {
	Kind        Kind
	Path, After string
}

// Get describes a call of Session.GetString.
func Get(path string) Read { return Read{Kind: KindGet, Path: path} }

// Exists describes a call of Session.Exists.
func Exists(path string) Read { return Read{Kind: KindExists, Path: path} }

// Names describes a call of Session.ChildrenSeq.
func Names(dir, after string) Read { return Read{Kind: KindNames, Path: dir, After: after} }

// Sequential describes a call of Session.Sequential.
func Sequential(dir string) Read { return Read{Kind: KindSequential, Path: dir} }

// Preceding describes a call of Session.Preceding.
func Preceding(path string) Read { return Read{Kind: KindPreceding, Path: path} }

// Front describes a call of Session.QueueFront, for the queue whose entries are
// in dir.
func Front(dir string) Read { return Read{Kind: KindFront, Path: dir} }

// ViewGet describes a call of View.Get, on the View that was last opened with the
// Batch's context.
func ViewGet(path string) Read { return Read{Kind: KindViewGet, Path: path} }

// Session is a *zk.Session, which this package cannot import.
type Session interface {
	Context() context.Context
	FullPath(path string) string
}

// A Source returns a new Batch for a client's session. fullPath makes the path of
// a Read absolute.
type Source func(fullPath func(string) string) Batch

type (
	sourceKey struct{}
	batchKey  struct{}
)

// WithSource returns a context that carries src. A client uses it as the parent of
// its session's contexts, which is where New looks for the Source.
func WithSource(ctx context.Context, src Source) context.Context {
	return context.WithValue(ctx, sourceKey{}, src)
}

// New returns a new Batch for s.
func New(s Session) Batch {
	if src, ok := s.Context().Value(sourceKey{}).(Source); ok {
		return src(s.FullPath)
	}
	return local{}
}

// NewContext returns a context whose reads may use b.
func NewContext(ctx context.Context, b Batch) context.Context {
	if b == (local{}) {
		return ctx
	}
	return context.WithValue(ctx, batchKey{}, b)
}

// Begin combines New and NewContext.
func Begin(ctx context.Context, s Session) (context.Context, Batch) {
	b := New(s)
	return NewContext(ctx, b), b
}

// Of returns the Batch of ctx. If there is none, the result reads nothing ahead.
func Of(ctx context.Context) Batch {
	if b, ok := ctx.Value(batchKey{}).(Batch); ok {
		return b
	}
	return local{}
}

// local is the Batch of a member's session.
type local struct{}

func (local) Expect(...Read) {}
func (local) Missed() bool   { return true }
func (local) Forget()        {}
