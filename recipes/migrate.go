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
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/subtree"
)

// Step is one migration for [Migrate] to apply, such as creating a directory of
// znodes or converting data to a new format.
type Step struct {
	// Name describes the step. It is stored in the record that marks the step
	// as applied.
	Name string

	// Ops returns the operations that carry out the step, which Migrate applies
	// as one transaction on the session s. To apply the step, Migrate calls Ops
	// while it holds the migration lock, and cancels ctx if that lock is lost.
	//
	// Migrate also calls Ops for a step that has already been applied, to check
	// that the checksum of its operations has not changed. It does so on every
	// call, and without holding the lock. Ops must therefore always return the
	// same operations, and have no side effects. Setting Reads turns this check
	// off.
	//
	// A step can instead change something outside the tree, such as the tables
	// of a database. Only in such a step may Ops have side effects. Ops then
	// does the work itself and returns no operations, and Migrate does not call
	// it again once it has succeeded. If the process dies before the success is
	// recorded, another process repeats the work.
	Ops func(ctx context.Context, s *zk.Session) ([]zk.Op, error)

	// Reads declares that the result of Ops depends on what Ops reads from the
	// tree. Once such a step has been applied, Migrate does not call Ops again
	// to verify the step. It only checks that Name matches the name that was
	// recorded when the step was applied.
	//
	// Such a step should include operations like zk.OpCheck, so that its
	// transaction fails if the data that it has read has changed.
	Reads bool
}

// ErrUnknownStep means that all steps passed to [Migrate] have been applied,
// but so have further steps that this program does not know. This happens when
// a later release of your program has already run, for example after a
// rollback. The error also matches [ErrMismatch].
var ErrUnknownStep = fmt.Errorf("%w: a later release has applied this step", ErrMismatch)

// StepError is returned by [Migrate] if a step has failed, or does not match
// the record of the step that was applied in its position.
type StepError struct {
	Path string // the path of the step's record, which may not exist
	Step string // the step's name, taken from the record if the program has no such step
	Err  error
}

// Error returns a message that names the step and the path of its record.
func (e *StepError) Error() string {
	return fmt.Sprintf("recipes: migration step %q (%s): %v", e.Step, e.Path, e.Err)
}

// Unwrap returns the underlying error.
func (e *StepError) Unwrap() error { return e.Err }

// stepRecord is the data of the znode that records an applied step.
type stepRecord struct {
	Step string `json:"step"`
	Sum  string `json:"sum"` // hex SHA-256 of the step's name and operations

	// Quoted is the result of strconv.Quote for the step's name, exactly as it
	// was hashed into Sum. It is stored so that a program built with another Go
	// version can compute the same Sum. Go versions may quote a name
	// differently, because strconv.Quote escapes the characters that its
	// version of Unicode lacks. ASCII names are not affected, so Quoted is
	// empty for them.
	Quoted string `json:"quoted,omitempty"`
}

// Migrate applies, in order, those of the given steps that have not been
// applied yet, like a schema migration tool for the tree. Call it at startup in
// every instance of your program. It returns nil once all steps have been
// applied, by this instance or by another one.
//
// Each step is applied once in the life of the tree, however many processes
// call Migrate. To keep track, Migrate stores a record of each applied step
// below the path given by the id argument. It writes a step and its record in
// one transaction, which also checks that the migration lock is still held. A
// step is therefore applied completely and only once, even if the instance that
// applies it stalls and another instance takes over. An applied step is not
// undone if a later step fails.
//
// Migrate does not know what a step does, so if a step is too large for one
// transaction, you must split it yourself. Do not modify the znodes in which
// Migrate records the applied steps. For example, if an operator deletes the
// last record, its step is applied again.
//
// # Changing the list of steps
//
// Add new steps at the end of the list. The steps that have been applied must
// be the first ones in the list, and their checksums must be unchanged.
// Otherwise Migrate fails without applying anything.
//
// Rolling back your program does not undo any step. The older release gets
// [ErrUnknownStep] from Migrate, and can carry on as long as the data that it
// needs is still intact after the later steps.
//
// # Errors
//
// Migrate can return the errors of [Lock.Acquire], or a [*StepError] that wraps
// the cause:
//
//   - The StepError wraps [ErrMismatch] if a step differs from the step that
//     was recorded as applied in the same position.
//   - It wraps ErrUnknownStep if the tree records more applied steps than you
//     passed to Migrate.
//   - It wraps [ErrBroken] if there is a gap in the records of applied steps.
//   - It wraps a [*DecodeError] if a record cannot be decoded.
//   - If the step's Ops function or its transaction fails, it wraps that error.
//
// If [zk.MaybeApplied] is true for the error, the step may have been applied.
// Call Migrate again, which finds out from the records.
//
// # Cost
//
// If all steps have been applied, Migrate makes only local reads. Otherwise it
// takes one write to acquire the lock, one for each step, and one to release
// the lock. Waiting while another instance applies the steps costs as much as
// waiting for a Lock.
//
// # Znodes
//
// The id argument is the path of a container znode. Each applied step is
// recorded in a persistent child of that znode, named meta-0000000000,
// meta-0000000001 and so on. The migration lock is a Lock at the same path plus
// the suffix "-lock". Curator's MigrationManager uses the same names for its
// metadata, but a different format, so each rejects the records that the other
// has written.
func Migrate(ctx context.Context, src zk.SessionSource, id string, steps ...Step) error {
	if id == "/" {
		return fault.BadArgument("migrate", id, "the path leaves no room for a sibling lock znode")
	}
	for _, step := range steps {
		if step.Name == "" || step.Ops == nil || !utf8.ValidString(step.Name) {
			return fault.BadArgument("migrate", id, "a step needs a UTF-8 name and Ops")
		}
	}
	m := &migration{id: id, steps: steps}
	return call.OnSession(ctx, src, "migrate", id, func(s *zk.Session) error {
		if taken, err := m.check(ctx, s); err != nil || taken == len(steps) {
			return err
		}
		return NewLock(s, id+cas.LockSuffix).Do(ctx, func(ctx context.Context, h *Held) error {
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
	err = call.InView(ctx, s, func(v *zk.View) error {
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
		return 0, fault.PreferContextError(ctx, err)
	}
	for i, z := range list {
		was, err := JSON[stepRecord]{}.Decode([]byte(z.Data))
		if err == nil && (was.Step == "" || was.Sum == "") {
			err = errRecord
		}
		if err != nil {
			return 0, m.failed(i, "", fault.Undecodable(z, err))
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
		// The checksum covers the step's operations, so call step.Ops to get
		// them again. Skip that call if the stored checksum shows that the step
		// returned no operations. Such a step did its work outside the tree,
		// and calling step.Ops would repeat that work.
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

// sum returns the checksum of a step with the given operations. quoted is the
// step's name in quoted form (see stepRecord.Quoted).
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
