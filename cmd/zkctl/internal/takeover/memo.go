// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/transfer"
	"github.com/zk/zk/cmd/zkctl/internal/zkdata"
	"github.com/zk/zk/internal/platform/busyfile"
)

// memoFile is the name of the file in the member's data directory that stores
// the Memo.
const memoFile = "takeover"

// These are the possible contents of memoFile. A member that has no ZooKeeper
// files deletes memoFile when it starts serving.
const (
	heldWithFiles = "waiting, with ZooKeeper's files\n"
	heldWithout   = "waiting\n"
	vouched       = "waiting, after ZooKeeper's log.%x\n" // others may serve, based on this member's second offer
	tookOver      = "done, after ZooKeeper's log.%x\n"
	overtaken     = "refused, because ZooKeeper has written since the copy\n"
)

// Memo records how far a member has got in a takeover. It is stored in the
// member's data directory, so that it survives a restart. The zero value is for
// a member without a directory, and stores nothing.
type Memo struct {
	file   string
	text   string
	waived bool // the operator has deleted the file, in order to serve without ZooKeeper's later writes
}

// ReadMemo reads the memo from the data directory dir. If isNew is true, no
// member has run in dir yet, and the memo starts out empty.
func ReadMemo(dir string, isNew bool) (Memo, error) {
	m := Memo{file: filepath.Join(dir, memoFile)}
	if isNew {
		return m, nil
	}
	text, err := os.ReadFile(m.file)
	if errors.Is(err, os.ErrNotExist) {
		m.waived, err = true, nil
	}
	m.text = string(text)
	return m, err
}

// Served reports whether the member had ZooKeeper files and has completed the
// takeover. Such a member never waits at a Gate again, so that it can start
// even without a quorum.
func (m *Memo) Served() bool {
	_, ok := scan(m.text, tookOver)
	return ok
}

// Waiting reports whether the member was stopped before the takeover allowed it
// to serve.
func (m *Memo) Waiting() bool { return m.text != "" && !m.Served() }

// NeedsFiles reports whether the member was stopped during a takeover in which
// it had ZooKeeper files. Such a member must be restarted with those files.
func (m *Memo) NeedsFiles() bool { return m.Waiting() && m.text != heldWithout }

// lastLog returns the zxid that the memo stores to identify ZooKeeper's newest
// log file, whose name contains that zxid. The member stores it when it
// confirms that the ensemble's copy has all of ZooKeeper's writes. Until then,
// the result ok is false.
func (m *Memo) lastLog() (zxid int64, ok bool) {
	if zxid, ok = scan(m.text, vouched); ok {
		return zxid, true
	}
	return scan(m.text, tookOver)
}

func scan(text, format string) (n int64, ok bool) {
	_, err := fmt.Sscanf(text, format, &n)
	return n, err == nil
}

// Check returns an error if ZooKeeper has written to dirs since the takeover,
// so that the ensemble's copy lacks those writes. It detects this by the new
// log file that a restarted ZooKeeper creates.
//
// Call Check before opening the member, because an open member takes part in
// Raft even while it serves no clients. Its vote could give the other members a
// quorum, and they would then serve an outdated copy of ZooKeeper's data.
func (m *Memo) Check(dirs []string) error {
	lastLog, ok := m.lastLog()
	if m.text != overtaken && (!ok || zkdata.NewestLog(dirs) <= lastLog) {
		return nil
	}
	return exit.Usagef("ZooKeeper has written to %s since the members copied its znodes. "+
		"To take over again, without what clients have written to the members, stop all of them and start each "+
		"with a new --dir; or delete %s to serve without ZooKeeper's later writes", strings.Join(dirs, ", "), m.file)
}

// Begin records that the member is waiting for a takeover. It also records
// whether the member has ZooKeeper files: pass their directories, or nil if
// there are none. If the member has already confirmed that the ensemble's copy
// is complete, Begin leaves the memo unchanged. Call Begin before the member
// writes its first file.
func (m *Memo) Begin(dirs []string) error {
	switch _, bound := m.lastLog(); {
	case bound:
		return nil
	case dirs == nil:
		return m.write(heldWithout)
	}
	return m.write(heldWithFiles)
}

// write durably replaces the contents of the memo file with text. If text is
// empty, it deletes the file.
func (m *Memo) write(text string) error {
	m.text = text
	switch {
	case m.file == "":
		return nil
	case text == "":
		return busyfile.Remove(m.file)
	}
	if err := os.MkdirAll(filepath.Dir(m.file), 0o700); err != nil {
		return err
	}
	return writeText(m.file, text)
}

func writeText(file, text string) error {
	return transfer.WriteFile(file, nil, func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	})
}
