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

// format is the version of zkctl's backups. Earlier releases skip the fields
// that they do not know, so adding an optional one does not raise it.
const format = 1

// Header is the first line of zkctl's backup.
type Header struct {
	Format int       `json:"backup"`
	Root   string    `json:"root"`
	Zxid   string    `json:"zxid"`
	Time   time.Time `json:"time"`
	Chroot string    `json:"chroot,omitempty"` // of the session that read the znodes
}

// footer is the last line of zkctl's backup. Its checksum covers all lines
// before it, so a truncated or edited file is rejected.
type footer struct {
	Znodes int    `json:"znodes"`
	Sum    string `json:"sha256"`
}

// jsonRecord is a Record as files have it. JSON holds nothing but UTF-8, so
// other bytes are written in base64.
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

// encodeTexts turns all texts into base64 if any is not UTF-8, and returns the
// name of the encoding.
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

// Write writes zkctl's kind of backup. It fills in the header's Format.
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

// ReservedRecord is a znode within Reserved.
type ReservedRecord = state.Record

// WriteSnapshot writes a whole tree as a member's kind of backup. In both lists
// parents come first. Znodes without a Past get the given zxid and time.
func WriteSnapshot(w io.Writer, list []*Record, reserved []ReservedRecord, zxid state.Zxid, at time.Time) error {
	st, err := (&Backup{Root: "/", Zxid: zxid, Time: at, records: list}).buildState(reserved, at.UnixMilli())
	if err == nil {
		_, err = st.Freeze().Write(w, func(read func()) { read() })
	}
	return err
}

// Export writes the records alone. People compare exports, so it leaves out the
// counters of children, unless an import could not do without one.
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
