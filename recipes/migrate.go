// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
	"github.com/zk/zk/recipes/internal/subtree"
)

// Step is one change of the tree that a program needs, such as a new directory,
// or another format for some data.
type Step struct {
	// Name says what it is. It is kept in the record.
	Name string

	// Ops returns the transaction that makes the step. It is called while the lock
	// is held, with a context that ends with the lock, and with the session of the
	// transaction. Unless Reads is set, every later Migrate calls it again,
	// without the lock, to compare a checksum. So it must always return the same,
	// and do nothing else.
	//
	// A step that works elsewhere, such as on the tables of a database, does so in
	// Ops, and returns no transaction. It is then not called again once it has
	// succeeded. If its process dies before that is recorded, another one does the
	// work again.
	Ops func(ctx context.Context, s *zk.Session) ([]zk.Op, error)

	// Reads says that Ops reads the tree, and that its result depends on that.
	// Later only Name is compared, and Ops is not called again. Such a step should
	// guard what it has read, with zk.OpCheck and the like.
	Reads bool
}

// ErrUnknownStep means that all steps of the program are applied, and further
// ones that it does not have. A release gets it when a later one has run, as
// after a rollback. It matches [ErrMismatch] too.
var ErrUnknownStep = fmt.Errorf("%w: a later release has applied this step", ErrMismatch)

// StepError says which step of a migration has failed, or does not match its
// record.
type StepError struct {
	Path string // of the record, whether it is there or not
	Step string // its name; that of the record, where the program has no such step
	Err  error
}

// Error names the step and the record.
func (e *StepError) Error() string {
	return fmt.Sprintf("recipes: migration step %q (%s): %v", e.Step, e.Path, e.Err)
}

// Unwrap returns what is wrong.
func (e *StepError) Unwrap() error { return e.Err }

// stepRecord is the data of the znode that records an applied step.
type stepRecord struct {
	Step string `json:"step"`
	Sum  string `json:"sum"` // SHA-256 of the name and of what was done, in hex

	// Quoted is the name as it went into Sum, unless it is ASCII. Go escapes the
	// letters that its version of Unicode lacks, so another build may quote it differently.
	Quoted string `json:"quoted,omitempty"`
}

// Migrate applies the pending steps, in order. Each is applied once in the life
// of the tree, however many processes call Migrate. All instances of a program
// call it when they start, and it returns once the tree is as they need it. id
// is the path of the records.
//
// Each step and its record are one transaction, under a lock that the
// transaction checks. So a step happens as a whole and once, even if the
// instance that applies it stalls and another one takes over. It stays, even if
// a later step fails. The steps that have happened must be the first ones of
// the list, with the same checksums. Otherwise nothing is done. Add new steps
// at the end.
//
// A rollback undoes no step. The old release then gets [ErrUnknownStep], and can
// go on if the later steps have left what it needs.
//
// Layout: ID is a container of persistent records meta-0000000000,
// meta-0000000001, ..., and ID-lock is a Lock. The names are those of the
// metadata of Curator's MigrationManager, but the records differ: each refuses
// what the other has done.
//
// Cost: if all steps have happened, local reads and no write. Otherwise one
// write for the lock, one for each step, and one for the release. Waiting for
// another instance that makes the steps costs as much as waiting for a Lock.
//
// Migrate does not know what a step does. If one is too large for a
// transaction, divide it. Do not touch the records: if an operator deletes the
// last one, its step happens again.
//
// Errors: a [*StepError], which wraps [ErrMismatch] if a record and a step differ,
// ErrUnknownStep, [ErrBroken] if a record is missing, a [*DecodeError] for a record
// that cannot be read, what Ops returns, and what the transaction returns; and the
// errors of [Lock.Acquire]. If [zk.MaybeApplied] is true, the step may have
// happened. Call Migrate again: it finds out.
func Migrate(ctx context.Context, src zk.SessionSource, id string, steps ...Step) error {
	if id == "/" {
		return badArgument("migrate", id, "the path leaves no room for a sibling lock znode")
	}
	for _, step := range steps {
		if step.Name == "" || step.Ops == nil || !utf8.ValidString(step.Name) {
			return badArgument("migrate", id, "a step needs a UTF-8 name and Ops")
		}
	}
	m := &migration{id: id, steps: steps}
	return onSession(ctx, src, "migrate", id, func(s *zk.Session) error {
		if taken, err := m.check(ctx, s); err != nil || taken == len(steps) {
			return err
		}
		return NewLock(s, id+lockSuffix).Do(ctx, func(ctx context.Context, h *Held) error {
			taken, err := m.check(ctx, h.Session()) // local reads are current, because we hold the lock
			for ; err == nil && taken < len(steps); taken++ {
				err = m.applyStep(ctx, h, taken)
			}
			return err
		})
	})
}

type migration struct {
	id    string
	steps []Step
}

func (m *migration) record(i int) string { return zkpath.Join(m.id, fmt.Sprintf("meta-%010d", i)) }

func (m *migration) failed(i int, name string, err error) error {
	return &StepError{m.record(i), name, err}
}

// check compares the records with the steps, and returns how many steps were
// applied.
func (m *migration) check(ctx context.Context, s *zk.Session) (taken int, err error) {
	var list []zk.Znode
	err = inView(ctx, s, func(v *zk.View) error {
		list = nil
		return subtree.EachChild(v, m.id, func(name string) error {
			if path := zkpath.Join(m.id, name); path == m.record(len(list)) {
				z, err := v.Get(path)
				if err != nil {
					return err
				}
				list = append(list, z)
			} else if _, numbered := zk.Sequence(name); numbered && strings.HasPrefix(name, "meta-") {
				return m.failed(len(list), "", fmt.Errorf("%w: there is %s", ErrBroken, name))
			}
			return nil
		})
	})
	if err != nil {
		return 0, preferContextError(ctx, err)
	}
	for i, z := range list {
		was, err := JSON[stepRecord]{}.Decode([]byte(z.Data))
		if err == nil && (was.Step == "" || was.Sum == "") {
			err = errRecord
		}
		if err != nil {
			return 0, m.failed(i, "", &DecodeError{z.Path, z.Stat.Mzxid, err})
		}
		if i >= len(m.steps) {
			err := fmt.Errorf("%w: this program has only %d steps", ErrUnknownStep, len(m.steps))
			return 0, m.failed(i, was.Step, err)
		}
		step := m.steps[i]
		if was.Step != step.Name {
			return 0, m.failed(i, step.Name, fmt.Errorf("%w: step %q was applied instead", ErrMismatch, was.Step))
		}
		quoted := cmp.Or(was.Quoted, strconv.Quote(step.Name))
		var ops []zk.Op
		// A step without operations has worked outside the tree, and must not
		// run again.
		if !step.Reads && step.sum(quoted, nil) != was.Sum {
			if ops, err = step.Ops(ctx, s); err != nil {
				return 0, m.failed(i, step.Name, err)
			}
		}
		if step.sum(quoted, ops) != was.Sum {
			return 0, m.failed(i, step.Name, fmt.Errorf("%w: it differs from the step that was applied", ErrMismatch))
		}
	}
	return len(list), nil
}

var errRecord = errors.New("no record of a step")

// sum is the checksum of a step, whose name in quotes is quoted.
func (x Step) sum(quoted string, ops []zk.Op) string {
	h := sha256.New()
	fmt.Fprintf(h, "%s reads: %v\n", quoted, x.Reads)
	if !x.Reads {
		for _, op := range ops {
			line, _ := op.AppendText(nil)
			h.Write(append(line, '\n'))
		}
	}
	return hex.EncodeToString(h.Sum(nil))
}

// applyStep applies step i and writes its record, in one transaction.
func (m *migration) applyStep(ctx context.Context, h *Held, i int) error {
	step := m.steps[i]
	ops, err := step.Ops(ctx, h.Session())
	if err != nil {
		return m.failed(i, step.Name, err)
	}
	quoted := strconv.Quote(step.Name)
	record := stepRecord{Step: step.Name, Sum: step.sum(quoted, ops)}
	if utf8.RuneCountInString(step.Name) < len(step.Name) {
		record.Quoted = quoted
	}
	data, err := JSON[stepRecord]{}.Encode(record)
	if err != nil {
		return m.failed(i, step.Name, err)
	}
	steps := append([]zk.Op{h.Guard()}, ops...)
	_, err = h.Session().Txn(ctx, append(steps, zk.OpCreate(m.record(i), data, zk.Persistent|zk.Parents))...)
	if err != nil {
		return m.failed(i, step.Name, err)
	}
	return nil
}
