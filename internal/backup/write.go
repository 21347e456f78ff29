// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bufio"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"io"
	"time"
	"unicode/utf8"

	"github.com/zk/zk/internal/state"
)

// format is the current format version of zkctl backups. Adding an optional
// field does not require a new version, because earlier releases skip the
// fields that they do not know.
const format = 1

// Header is the first line of a zkctl backup.
type Header struct {
	Format int       `json:"backup"`
	Root   string    `json:"root"`
	Zxid   string    `json:"zxid"`
	Time   time.Time `json:"time"`
	Chroot string    `json:"chroot,omitempty"` // the chroot of the session that read the znodes
}

// footer is the last line of a zkctl backup. Its checksum covers all lines
// before it, so that a truncated or edited file is rejected.
type footer struct {
	Znodes int    `json:"znodes"`
	Sum    string `json:"sha256"`
}

// jsonRecord is the JSON form of a Record. JSON strings can hold only UTF-8, so
// data and ACLs that contain other bytes are encoded in base64.
type jsonRecord struct {
	Path        string   `json:"path"`
	Data        *string  `json:"data"`
	Encoding    string   `json:"encoding,omitempty"`
	ACL         []string `json:"acl,omitempty"`
	ACLEncoding string   `json:"aclEncoding,omitempty"`
	Container   bool     `json:"container,omitempty"`
	TTL         *string  `json:"ttl,omitempty"`
	Creates     int64    `json:"creates,omitempty"`
}

func encodeRecord(r *Record) jsonRecord {
	j := jsonRecord{Path: r.Path, ACL: FormatACL(r.ACL), Container: r.Container, Creates: r.Creates}
	if r.Data != nil {
		text := []string{string(r.Data)}
		j.Encoding, j.Data = encodeTexts(text), &text[0]
	}
	j.ACLEncoding = encodeTexts(j.ACL)
	if r.TTL > 0 {
		j.TTL = new(r.TTL.String())
	}
	return j
}

// encodeTexts replaces all texts with their base64 encoding if any of them is
// not valid UTF-8. It returns "base64" in that case, and "" otherwise.
func encodeTexts(texts []string) (encoding string) {
	for _, text := range texts {
		if !utf8.ValidString(text) {
			encoding = "base64"
		}
	}
	for i := 0; encoding != "" && i < len(texts); i++ {
		texts[i] = base64.StdEncoding.EncodeToString([]byte(texts[i]))
	}
	return encoding
}

func newEncoder(w io.Writer) *json.Encoder {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e
}

// Write writes list to w as a zkctl backup with the header h. It sets the
// header's Format itself.
func Write(w io.Writer, h Header, list []*Record) error {
	sum := sha256.New()
	out := bufio.NewWriter(w)
	e := newEncoder(io.MultiWriter(out, sum))
	h.Format = format
	if err := e.Encode(h); err != nil {
		return err
	}
	for _, r := range list {
		if err := e.Encode(encodeRecord(r)); err != nil {
			return err
		}
	}
	if err := e.Encode(footer{len(list), hex.EncodeToString(sum.Sum(nil))}); err != nil {
		return err
	}
	return out.Flush()
}

// ReservedRecord is a znode in the [Reserved] subtree.
type ReservedRecord = state.Record

// WriteSnapshot writes a whole tree to w in the format of a member's backup.
// The tree is given as two slices: the ordinary records, and those of the
// [Reserved] subtree. In each slice, parents must come before their children. A
// znode whose record does not set the Past field gets the given zxid and time.
func WriteSnapshot(w io.Writer, list []*Record, reserved []ReservedRecord, zxid state.Zxid, at time.Time) error {
	st, err := (&Backup{Root: "/", Zxid: zxid, Time: at, records: list}).buildState(reserved, at.UnixMilli())
	if err == nil {
		_, err = st.Freeze().Write(w, func(read func()) { read() })
	}
	return err
}

// Export writes list to w as an export, which has no header or footer. People
// compare exports with each other, so Export normally omits each znode's
// counter of created children. It includes the counter only if an import could
// not infer it from the children's names (see [NextSequences]).
func Export(w io.Writer, list []*Record) error {
	out := bufio.NewWriter(w)
	e := newEncoder(out)
	next, _ := NextSequences(list)
	for _, r := range list {
		j := encodeRecord(r)
		j.Creates = next[r.Path]
		if j.Creates <= maxGuess {
			j.Creates = 0
		}
		if err := e.Encode(j); err != nil {
			return err
		}
	}
	return out.Flush()
}
