// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk/internal/state"
)

type memoryLimit int64

func (l memoryLimit) Tree(c state.Cost) error { return l.Text(c.Memory) }

func (l memoryLimit) Text(memory int64) error {
	if memory > int64(l) {
		return state.ErrNoSpace
	}
	return nil
}

func TestLargeBackupIsRefusedBeforeItIsInMemory(t *testing.T) {
	var list []*Record
	for i := range 64 {
		list = append(list, &Record{Path: fmt.Sprint("/", i), Data: bytes.Repeat([]byte("x"), 64<<10)})
	}
	var text, snapshot bytes.Buffer
	if err := errors.Join(Write(&text, Header{Root: "/", Zxid: "1"}, list), WriteSnapshot(&snapshot, list, nil, 1, time.Unix(1, 0))); err != nil {
		t.Fatal(err)
	}
	for kind, file := range map[string]*bytes.Buffer{"zkctl's": &text, "a member's": &snapshot} {
		if _, err := ReadWithin(file, memoryLimit(100<<10)); state.CodeOf(err) != state.ErrNoSpace || file.Len() < 1<<20 {
			t.Errorf("%s: %v with %d bytes unread, want ErrNoSpace long before the end", kind, err, file.Len())
		}
	}
}
