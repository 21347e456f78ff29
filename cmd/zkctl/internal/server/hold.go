// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/zk/zk/admin"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/takeover"
	"github.com/zk/zk/cmd/zkctl/internal/zoocfg"
)

// hold keeps a member from serving clients while its ensemble may still be
// waiting for the data of an Apache ZooKeeper. Such a member is called held.
// The hold ends when takeover.Gate.Pass returns nil. The zero value does not
// hold the member.
type hold struct {
	over chan struct{} // closed when the member may serve
	memo takeover.Memo // the takeover state that is stored in --dir; zero without --dir
	dirs []string      // the directories with ZooKeeper's files, or nil if there are none
	ask  bool          // other members may have ZooKeeper's files, so wait to hear from them

	quorum      zoocfg.Quorum // ZooKeeper's quorum rule, if a zoo.cfg describes it
	migrateAddr string        // the value of --migrate-addr; "" if no zkctl migrate is expected
}

// planHold decides whether the member must wait before it serves clients, and
// sets f.hold if so. The member is held in these cases:
//
//   - The member has the files of an Apache ZooKeeper, whose data the ensemble
//     must take over first.
//   - The member was still being held when it last stopped.
//   - The member is new, and is to receive its data from zkctl migrate on
//     --migrate-addr.
//   - The member is new, and its peers may have ZooKeeper's files to take over.
func (f *Config) planHold() error {
	h := hold{ask: len(f.zooDirs) > 0, quorum: f.zooQuorum, migrateAddr: f.MigrateAddr}
	isNew := f.Dir == "" || !f.hasMemberData()
	var err error
	if f.Dir != "" {
		if h.memo, err = takeover.ReadMemo(f.Dir, isNew); err != nil {
			return err
		}
	}
	if f.MigrateAddr != "" && !isNew && !h.memo.Waiting() {
		f.warnings = append(f.warnings, "--migrate-addr stays closed, because this member has already served clients")
	}
	named := f.FromDirs
	if named == nil {
		named = f.zooDirs
	}
	if err := h.memo.Check(named); err != nil {
		return err
	}
	if h.memo.Served() {
		if err := h.memo.Mark(named); err != nil { // a takeover by an earlier release left no marker file
			f.warnings = append(f.warnings, err.Error())
		}
		return nil
	}
	if h.dirs, err = f.filesToTakeOver(); err != nil {
		return err
	}
	// If an earlier member has already taken over ZooKeeper's files, those
	// files are outdated. A new member without peers cannot get the current
	// data from anyone else, so fail now, before anything is written to --dir.
	if isNew && f.PeerAddr == "" && len(f.peers) == 0 {
		if err := h.memo.CheckMarker(h.dirs); err != nil {
			return fmt.Errorf("ZooKeeper's files: %w", err)
		}
	}
	switch {
	case h.dirs == nil && h.memo.NeedsFiles():
		return exit.Usagef("%s has begun to take over from a stopped ZooKeeper: "+
			"give the same --config or --from-dir, or start with a new --dir", f.Dir)
	case h.dirs != nil, h.memo.Waiting(), isNew && (f.MigrateAddr != "" || f.PeerAddr != "" || len(f.peers) > 0):
		h.over = make(chan struct{})
		f.hold = h
	}
	return nil
}

// filesToTakeOver returns the data directories of the ZooKeeper server that
// this member replaces, or nil if there are no files to take over.
func (f *Config) filesToTakeOver() ([]string, error) {
	if f.FromDirs != nil {
		if f.DevCluster > 0 {
			return nil, exit.Usagef("--dev-cluster does not use --from-dir: run zkctl migrate --from-dir")
		}
		for _, dir := range f.FromDirs {
			if _, err := os.Stat(dir); err != nil {
				return nil, exit.Usagef("--from-dir: %w", err)
			}
		}
		return f.FromDirs, nil
	}
	var unread error
	hasData := slices.ContainsFunc(f.zooDirs, func(dir string) bool {
		has, err := zoocfg.FindData(dir)
		unread = errors.Join(unread, err)
		return has
	})
	mayMissData := unread != nil && (f.Dir == "" || !f.hasMemberData())
	switch {
	case f.MigrateAddr != "" || !hasData && !mayMissData || f.sharesDirWithZooKeeper():
		return nil, nil
	case f.runsBesideZooKeeper():
		f.warnings = append(f.warnings, "ZooKeeper still runs, so its files are not taken over: "+
			"zkctl migrate --from "+f.zooClientAddr+" --follow copies its znodes; "+
			"to serve no client before that, start with a new --dir and --migrate-addr")
		return nil, nil
	case !hasData: // an unreadable directory may have data, so do not serve an empty tree
		return nil, exit.Usagef("ZooKeeper's files cannot be taken over: %w: "+
			"let this user read them, or remove that directory from the file", unread)
	}
	f.warnings = append(f.warnings, "a new ensemble takes over ZooKeeper's znodes before it serves: "+
		"zkctl migrate --from-config "+f.ZooCfg+" is not needed")
	return f.zooDirs, nil
}

// runsBesideZooKeeper reports whether ZooKeeper is still running next to this
// member. That is assumed if --client-addr gives the member a different port
// than zoo.cfg does, and the port in zoo.cfg accepts connections.
func (f *Config) runsBesideZooKeeper() bool {
	host, port, err := net.SplitHostPort(f.zooClientAddr)
	if _, ours, _ := net.SplitHostPort(f.ClientAddr); err != nil || port == ours {
		return false
	}
	f.zooClientAddr = net.JoinHostPort(cmp.Or(host, "127.0.0.1"), port)
	conn, err := net.DialTimeout("tcp", f.zooClientAddr, time.Second)
	if err == nil {
		conn.Close()
	}
	return err == nil
}

// begin records in the member's directory that the member is held. It must be
// called before the member writes its first file.
func (h *hold) begin() error { return h.memo.Begin(h.dirs) }

// await blocks until the takeover or migration allows the member to serve, and
// then ends the hold. It returns immediately if the member is not held.
func (h *hold) await(ctx context.Context, s *instance, log *slog.Logger) error {
	if h.over == nil {
		return nil
	}
	gate := &takeover.Gate{Member: s.member, Dirs: h.dirs, Memo: h.memo, Quorum: h.quorum, Log: log}
	if h.ask {
		gate.Announce = s.announce
	}
	if h.migrateAddr != "" {
		port, err := s.openMigrationPort(h.migrateAddr, log)
		if err != nil {
			return err
		}
		defer port.close()
		gate.Admit = port.admit
	}
	err := gate.Pass(ctx)
	if err == nil {
		close(h.over)
	}
	return err
}

// isOver reports whether the member may serve.
func (h *hold) isOver() bool {
	select {
	case <-h.over:
		return true
	default:
		return h.over == nil
	}
}

// shownWhileHeld matches the HTTP paths that the console serves even while the
// member is held. None of them exposes znodes.
var shownWhileHeld = regexp.MustCompile(
	`^/(|livez|startupz|metrics|ui/.*|commands.*|api/v1/(status|members|recover-quorum))$`)

// guard wraps the console's handler. While the member is held, the wrapper
// serves only the paths in shownWhileHeld. Other requests get status 503, as
// they do before a member has started.
func (h *hold) guard(console *admin.Handler) http.Handler {
	closed := &admin.Handler{}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path := r.URL.Path; {
		case h.isOver() || shownWhileHeld.MatchString(path):
			console.ServeHTTP(w, r)
		case path == "/readyz" || path == "/healthz": // if the member is unhealthy itself, report that reason
			failure := &failureOnly{ResponseWriter: w}
			console.ServeHTTP(failure, r)
			if failure.dropped {
				closed.ServeHTTP(w, r)
			}
		default:
			closed.ServeHTTP(w, r)
		}
	})
}

// failureOnly is an http.ResponseWriter that discards a response with status
// 200, and passes any other response on.
type failureOnly struct {
	http.ResponseWriter
	dropped bool
}

func (w *failureOnly) WriteHeader(status int) {
	w.dropped = status == http.StatusOK
	if !w.dropped {
		w.ResponseWriter.WriteHeader(status)
	}
}

func (w *failureOnly) Write(b []byte) (int, error) {
	if w.dropped {
		return len(b), nil
	}
	return w.ResponseWriter.Write(b)
}
