// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/zkdata"
	"github.com/zk/zk/internal/backup"
)

// recordPath has the record. Every tree has this znode, and no copy changes it.
const recordPath = backup.Reserved

// The phases of a takeover.
const (
	offering  = "offering"  // members say which files they have
	copying   = "copying"   // only the member From may change the record
	migrating = "migrating" // in place of those two: zkctl migrate copies from a running ZooKeeper
	done      = "done"
)

// record is the state of a takeover. Members of later releases read it too.
type record struct {
	Phase string `json:"takeover"` // "" if there was none

	// Offers has, by member, how new its files are; nil if it has none.
	Offers map[string]*zkdata.Position `json:"offers,omitempty"`

	// From is the member that was chosen last. Once there is one, the tree may
	// hold an unverified copy.
	From string `json:"from,omitempty"`

	// Oldest identifies the ZooKeeper ensemble that was copied.
	Oldest zkdata.Birth `json:"oldest,omitzero"`
}

// parseRecord returns the zero record for data that is none.
func parseRecord(data []byte) (r record) {
	if json.Unmarshal(data, &r) != nil || !slices.Contains([]string{offering, copying, migrating, done}, r.Phase) {
		return record{}
	}
	return r
}

func (r record) bytes() []byte {
	data, _ := json.Marshal(r) // it has only numbers and strings
	return data
}

// newest returns the member whose files have every write that ZooKeeper has
// acknowledged, or "" if too few voters have made an offer. If most voters have
// no files, it takes the offers of all.
func (r record) newest(voters []zk.MemberInfo) (id string) {
	offers, withFiles := 0, 0
	for _, v := range voters {
		if p, ok := r.Offers[v.ID]; p != nil {
			offers, withFiles = offers+1, withFiles+1
		} else if ok {
			offers++
		}
	}
	if withFiles <= len(voters)/2 && offers < len(voters) {
		return ""
	}
	for _, other := range slices.Sorted(maps.Keys(r.Offers)) {
		if p := r.Offers[other]; p != nil && (id == "" || p.Compare(*r.Offers[id]) > 0) {
			id = other
		}
	}
	return id
}

// sight is what a member sees of the takeover at one moment.
type sight struct {
	record
	stat     zk.Stat // of recordPath
	pristine bool    // no client has ever created a znode, or changed the root
}

// look returns what the ensemble has committed.
func look(ctx context.Context, m *zk.Member) (s sight, err error) {
	if err := m.Ready(ctx); err != nil {
		return s, err
	}
	err = m.View(ctx, func(v *zk.View) error {
		root, err := v.Get("/")
		if err != nil {
			return err
		}
		z, err := v.Get(recordPath)
		s.record, s.stat = parseRecord([]byte(z.Data)), z.Stat
		s.pristine = root.Stat.Pzxid == 0 && root.Stat.Mzxid == 0 && root.Stat.Aversion == 0
		return err
	})
	return s, err
}

// store writes the record, unless another member has changed it since.
func (s sight) store(ctx context.Context, m *zk.Member) error {
	session, err := m.LocalSession(zk.SessionConfig{}) // it has no lease for the restore to wait for
	if err != nil {
		return err
	}
	defer session.Close()
	_, err = session.Set(ctx, recordPath, s.bytes(), s.stat.Version)
	return err
}
