// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
	"github.com/spf13/cobra"
)

// childStatus is the exit code of a command that was run under a lock, which speaks for itself.
type childStatus int

func (s childStatus) Error() string { return fmt.Sprintf("it ended with code %d", int(s)) }

// lockMark is between the unique part and the number of a contender's znode, as Curator's InterProcessMutex and recipes.Lock have it.
const lockMark = "-lock-"

func (a *app) lockCommand() *cobra.Command {
	var try bool
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "lock [--try] [--wait DURATION] PATH [[--] COMMAND [ARGUMENT...]]",
		Short: "Run a command under a lock, or show who holds it",
		Long: "Wait for the lock at PATH, run COMMAND, and release the lock when it ends. The exit code is that of\n" +
			"COMMAND. In $ZK_TOKEN it finds a number that grows with every holder. If the lock is lost, for example\n" +
			"because no server can be reached, COMMAND and all processes that it has started are stopped. The lock\n" +
			"is kept until its background processes have ended too, except for daemons.\n" +
			"\n" +
			"Without COMMAND, show who holds the lock and who waits for it, and since when. This also shows who leads\n" +
			"an election.\n" +
			"\n" +
			"It is the same lock as recipes.Lock, Curator's InterProcessMutex and go-zookeeper's Lock.",
		Example: "  zkctl lock /locks/report ./report.sh\n" +
			"  zkctl lock --try /locks/report ./report.sh\n" +
			"  zkctl lock /locks/report",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) < 1 || len(args) == 2 && args[1] == "--" {
				return usagef("usage: zkctl %s", cmd.Use)
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				return a.connected(a.contenders)(cmd, args)
			}
			command := args[1:]
			if command[0] == "--" {
				command = command[1:]
			}
			program, err := exec.LookPath(command[0])
			if err != nil {
				return usageError{err}
			}
			if wait < 0 {
				return usagef("--wait %v: it must not be negative", wait)
			}
			_, cancel, c, err := a.dial(cmd.Context())
			if err != nil {
				return err
			}
			cancel()
			ctx := cmd.Context()
			if wait > 0 {
				ctx, cancel = context.WithTimeoutCause(ctx, wait, errHeld)
				defer cancel()
			}
			me, token, err := a.enter(cmd, c, args[0])
			if err != nil {
				return err
			}
			defer func() { // also after an interrupt; else it goes with the session
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				defer cancel()
				c.Delete(ctx, me, zk.AnyVersion)
			}()
			if err := a.queue(ctx, c, args[0], me, try); err != nil {
				return err
			}
			return a.runLocked(cmd.Context(), c, me, token, append([]string{program}, command[1:]...))
		},
		ValidArgsFunction: a.complete,
	}
	cmd.Flags().SetInterspersed(false) // what follows belongs to COMMAND
	cmd.Flags().BoolVar(&try, "try", false, "do not wait: exit with code 5 if somebody else holds the lock")
	cmd.Flags().DurationVar(&wait, "wait", 0, "how long to wait for the lock; 0 means forever")
	return cmd
}

// contender holds a lock or waits for it.
type contender struct {
	Holds   bool      `json:"holds"`
	Since   time.Time `json:"since"`
	Session string    `json:"session"`
	Data    string    `json:"data"`
	Name    string    `json:"name"`
}

// contenders prints who holds a lock, and who waits for it.
func (a *app) contenders(ctx context.Context, c *wire.Client, args []string) error {
	names, _, err := c.Children(ctx, args[0])
	if err != nil {
		return err
	}
	others := []recipes.Part{recipes.PartReader, recipes.PartWriter, recipes.PartCandidate}
	names = slices.DeleteFunc(names, func(n string) bool {
		return lockNumber(n) < 0 && !slices.Contains(others, recipes.PartOf(n))
	})
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(sequence(a), sequence(b)) })
	list, shared := []contender{}, true
	for some := range slices.Chunk(names, dumpBatch) {
		paths := make([]string, len(some))
		for i, name := range some {
			paths[i] = strings.TrimSuffix(args[0], "/") + "/" + name
		}
		results, err := a.datas(ctx, c, paths)
		if err != nil {
			return err
		}
		for i, r := range results {
			if r.Code == zk.ErrNoNode { // it has just gone
				continue
			}
			reads := recipes.PartOf(some[i]) == recipes.PartReader
			shared = shared && reads
			list = append(list, contender{(len(list) == 0 || shared) && r.Stat.EphemeralOwner != 0, r.Stat.Ctime.UTC(), r.Stat.EphemeralOwner.String(), strings.ToValidUTF8(string(r.Data), "\uFFFD"), some[i]})
		}
	}
	if a.output == "json" {
		return a.printJSON(list)
	}
	if len(list) == 0 {
		fmt.Fprintln(a.err, "zkctl: nobody holds it")
		return nil
	}
	return a.table("STATE\tSINCE\tSESSION\tWHO", func(w *tabwriter.Writer) {
		for _, one := range list {
			state := map[bool]string{true: "holds", false: "waits"}[one.Holds]
			if one.Session == zk.SessionID(0).String() {
				state = "stray" // everybody behind it waits until somebody deletes it
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", state, one.Since.Format(time.RFC3339), one.Session, cmp.Or(strings.Trim(strconv.Quote(one.Data), `"`), one.Name))
		}
	})
}

var errHeld = codedError{errors.New("somebody else holds the lock"), zk.ErrNodeExists}

// enter puts this session into the line for a lock. A znode whose creation was not answered is found by its unique name.
func (a *app) enter(cmd *cobra.Command, c *wire.Client, path string) (me string, token zk.Zxid, err error) {
	unique := "_c_" + uuid() + lockMark
	err = a.brief(cmd.Context(), func(ctx context.Context) error {
		if err := createParents(ctx, c, path); err != nil {
			return err
		}
		mode := zk.Container
		if a.legacy {
			mode = zk.Persistent
		}
		for {
			if _, err := c.Create(ctx, path, nil, mode); err != nil && !errors.Is(err, zk.ErrNodeExists) {
				return err
			}
			host, _ := os.Hostname()
			r, err := c.Do(ctx, wire.OpCreate(path+"/"+unique, []byte(host+" "+strconv.Itoa(os.Getpid())), zk.Ephemeral|zk.Sequential))
			e, _ := errors.AsType[*zk.Error](err)
			switch {
			case err == nil:
				me = r.Path
			case errors.Is(err, zk.ErrNoNode): // the empty container was reaped
				continue
			case e != nil && e.MaybeApplied && ctx.Err() == nil:
				names, _, err := c.Children(ctx, path)
				if err != nil {
					return err
				}
				i := slices.IndexFunc(names, func(n string) bool { return strings.HasPrefix(n, unique) })
				if i < 0 {
					continue
				}
				me = path + "/" + names[i]
			default:
				return err
			}
			st, ok, err := c.Exists(ctx, me)
			if err == nil && !ok {
				err = zk.ErrSessionExpired
			}
			token = st.Czxid
			return err
		}
	})
	return me, token, err
}

func uuid() string {
	var b [16]byte
	rand.Read(b[:])
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// lockNumber returns the place of a contender for a lock, from its name. It is
// -1 for other znodes.
func lockNumber(name string) int64 {
	prefix := strings.TrimRight(name, "0123456789")
	n, err := strconv.ParseInt(name[len(prefix):], 10, 64)
	if err != nil || !strings.HasSuffix(prefix, "lock-") && recipes.PartOf(name) != recipes.PartLocker {
		return -1
	}
	return n
}

var errDeleted = codedError{errors.New("somebody has deleted the znode that waited for the lock"), zk.ErrSessionExpired}

// queue waits until me is first in line.
func (a *app) queue(ctx context.Context, c *wire.Client, path, me string, try bool) error {
	name := me[strings.LastIndexByte(me, '/')+1:]
	mine := lockNumber(name)
	if mine < 0 { // ZooKeeper's counter has overflowed
		return fmt.Errorf("%s has no valid sequence number: delete %s, so that the numbers start again", me, path)
	}
	for {
		names, _, err := c.Children(ctx, path)
		if err != nil {
			return held(ctx, err)
		}
		if !slices.Contains(names, name) {
			return errDeleted
		}
		before := slices.DeleteFunc(names, func(n string) bool { return lockNumber(n) < 0 || lockNumber(n) >= mine })
		if len(before) == 0 {
			return nil
		}
		last := slices.MaxFunc(before, func(a, b string) int { return cmp.Compare(lockNumber(a), lockNumber(b)) })
		st, ok, gone, err := c.ExistsW(ctx, path+"/"+last)
		switch {
		case err != nil:
			return held(ctx, err)
		case !ok:
			continue
		case st.EphemeralOwner == 0:
			return fmt.Errorf("%s/%s is in the way, and stays until somebody deletes it: no session owns it", path, last)
		case try:
			return errHeld
		}
		select {
		case ev := <-gone:
			if ev.Type == zk.EventSession {
				return c.Err()
			}
		case <-ctx.Done():
			return held(ctx, context.Cause(ctx))
		}
	}
}

// held says that it was --wait that ended the waiting.
func held(ctx context.Context, err error) error {
	if errors.Is(context.Cause(ctx), errHeld) {
		return errHeld
	}
	return err
}

// runLocked runs a command for as long as the znode me is sure to exist.
func (a *app) runLocked(ctx context.Context, c *wire.Client, me string, token zk.Zxid, command []string) error {
	var first lease
	err := a.brief(ctx, func(ctx context.Context) (err error) {
		for err == nil && time.Until(first.Term) < c.Timeout()/4 { // a slow answer leaves too little of it
			first, err = confirmLock(ctx, c, me, token)
		}
		return err
	})
	if err != nil {
		return err
	}
	// An interrupt is the command's matter, so it must not end the renewals.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	leases := make(chan lease)
	var renewing sync.WaitGroup
	defer renewing.Wait()
	defer cancel()
	renewing.Go(func() { renewLock(ctx, c, me, token, leases) })
	env := append(os.Environ(), "ZK_TOKEN="+strconv.FormatInt(int64(token), 10))
	return a.runSupervised(command, env, first, leases)
}

// confirmLock returns a lease if the holder's znode still exists.
//
// A connection proves nothing, because a partitioned server goes on answering
// pings. A sync reaches the leader, and the session then lasts for two thirds
// of its timeout. The lease ends early enough for the command to stop by then.
func confirmLock(ctx context.Context, c *wire.Client, me string, token zk.Zxid) (lease, error) {
	sent, timeout := time.Now(), c.Timeout()
	if err := c.Sync(ctx); err != nil {
		return lease{}, err
	}
	st, ok, err := c.Exists(ctx, me)
	if err != nil {
		return lease{}, err
	}
	if !ok || st.Czxid != token {
		return lease{}, errDeleted
	}
	timeout = min(timeout, c.Timeout()) // a new connection negotiates it again
	// The supervisor sees wall clock times only, so follow a clock that was set.
	now := time.Now()
	term := now.Add(timeout/2 - now.Sub(sent))
	return lease{Term: term, Kill: term.Add(timeout / 12)}, nil
}

// renewLock sends leases until ctx ends or the lock is lost. In the second case
// the last one ends at once.
func renewLock(ctx context.Context, c *wire.Client, me string, token zk.Zxid, leases chan<- lease) {
	var changed <-chan zk.Event
	for ctx.Err() == nil {
		if changed == nil { // if this fails, the next confirmation notices a deletion
			_, _, changed, _ = c.ExistsW(ctx, me)
		}
		l, err := confirmLock(ctx, c, me, token)
		lost := errors.Is(err, zk.ErrSessionExpired) || c.Err() != nil
		if lost {
			l = lease{Term: time.Now(), Kill: time.Now().Add(c.Timeout() / 12)}
		}
		if lost || err == nil {
			select {
			case leases <- l:
			case <-ctx.Done():
			}
		}
		if lost {
			return
		}
		select {
		case <-changed:
			changed = nil
		case <-time.After(c.Timeout() / 12):
		case <-ctx.Done():
		}
	}
}
