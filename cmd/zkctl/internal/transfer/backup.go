// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

// Header is the first line of a backup.
type Header struct {
	Backup int       `json:"backup"` // the version of the format
	Root   string    `json:"root"`
	Zxid   string    `json:"zxid"`
	Time   time.Time `json:"time"`
}

// footer is the last line of a backup. Its checksum covers all lines before it,
// so a truncated or edited file is rejected.
type footer struct {
	Znodes int    `json:"znodes"`
	Sum    string `json:"sha256"`
}

const backupFormat = 1

// Write writes the records. For a backup it adds the header and the footer.
func (p *Dump) Write(w io.Writer, backup bool) error {
	sum := sha256.New()
	out := bufio.NewWriter(io.MultiWriter(w, sum))
	e := json.NewEncoder(out)
	e.SetEscapeHTML(false)
	list := p.sorted()
	if backup {
		h := Header{backupFormat, p.root, p.c.LastZxid().String(), time.Now().UTC().Truncate(time.Second)}
		if err := e.Encode(h); err != nil {
			return err
		}
	}
	for _, r := range list {
		if err := e.Encode(r); err != nil {
			return err
		}
	}
	if err := out.Flush(); err != nil || !backup {
		return err
	}
	e = json.NewEncoder(w)
	return e.Encode(footer{len(list), hex.EncodeToString(sum.Sum(nil))})
}

// ReadBackup reads a whole backup, and checks that it is one.
func ReadBackup(b []byte) (h Header, list []*Record, err error) {
	damaged := func(format string, args ...any) error {
		return exit.Usagef("this is no whole backup of zkctl: "+format, args...)
	}
	b = bytes.TrimRight(b, "\n")
	i := bytes.LastIndexByte(b, '\n') + 1
	var f footer
	if i == 0 || json.Unmarshal(b[i:], &f) != nil || f.Sum == "" {
		return h, nil, damaged("its last line is missing")
	}
	sum := sha256.Sum256(b[:i])
	if f.Sum != hex.EncodeToString(sum[:]) {
		return h, nil, damaged("its checksum is another; zkctl import takes files that were changed")
	}
	first, rest, _ := bytes.Cut(b[:i], []byte("\n"))
	if json.Unmarshal(first, &h) != nil || h.Backup == 0 {
		return h, nil, damaged("its first line is missing")
	}
	if h.Backup > backupFormat {
		return h, nil, exit.Usagef("a newer zkctl has written this backup: its format is %d", h.Backup)
	}
	if list, err = ReadRecords(rest); err == nil && len(list) != f.Znodes {
		err = damaged("%d znodes instead of %d", len(list), f.Znodes)
	}
	return h, list, err
}

// Inspect is zk.Inspect that also recognises the backups of zkctl.
func Inspect(ctx context.Context, name string, stdin io.Reader) (in zk.Inspection, err error) {
	if f, err := os.Open(name); err == nil {
		begin := make([]byte, 2)
		f.Read(begin)
		f.Close()
		if string(begin) == "\x1f\x8b" || begin[0] == '{' {
			b, err := ReadFile(name, stdin)
			if err != nil {
				return in, err
			}
			h, list, err := ReadBackup(b)
			if err != nil {
				return in, fmt.Errorf("%s: %w", name, err)
			}
			zxid, _ := strconv.ParseUint(h.Zxid, 0, 64)
			in = zk.Inspection{Kind: "backup of " + h.Root, Format: h.Backup, Zxid: zk.Zxid(zxid), Time: h.Time,
				Znodes: len(list)}
			for _, r := range list {
				data, _ := r.decodeData()
				in.Bytes += int64(len(r.Path) + len(data))
			}
			return in, nil
		}
	}
	return zk.Inspect(ctx, name, nil)
}

// WriteFile writes a file atomically, and compresses it if its name ends in
// .gz. Only its owner may read it, because it holds data that ACLs protect. The
// name "-" means stdout.
func WriteFile(name string, stdout io.Writer, write func(io.Writer) error) (err error) {
	if name == "-" {
		return write(stdout)
	}
	f, err := os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".*.part")
	if err != nil {
		return exit.AsUsage(err)
	}
	defer func() {
		if f.Close(); err != nil {
			os.Remove(f.Name())
		}
	}()
	w := io.Writer(f)
	if strings.HasSuffix(name, ".gz") {
		z := gzip.NewWriter(f)
		if err := write(z); err != nil {
			return err
		}
		err = z.Close()
	} else {
		err = write(w)
	}
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		return err
	}
	return os.Rename(f.Name(), name)
}

// ReadFile reads a file, or stdin for the name "-", and decompresses it if
// needed.
func ReadFile(name string, stdin io.Reader) (b []byte, err error) {
	if name == "-" {
		b, err = io.ReadAll(stdin)
	} else {
		b, err = os.ReadFile(name)
	}
	if err != nil {
		return nil, exit.AsUsage(err)
	}
	if bytes.HasPrefix(b, []byte{0x1f, 0x8b}) {
		z, err := gzip.NewReader(bytes.NewReader(b))
		if err == nil {
			b, err = io.ReadAll(z)
		}
		if err != nil {
			return nil, exit.Usagef("%s: %w", name, err)
		}
	}
	return b, nil
}
