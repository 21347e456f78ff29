// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/hostmemory"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// Invariant: every voter has room for its next snapshot, so compaction can
// always free space (D43).
//
// A volume has to hold the newest snapshot, the next one, the log between them
// and a reserve. From that, and from its memory (space_memory.go), each member
// derives a budget. The leader collects the budgets of the voters and sends every
// member the smallest. A member checks its own writes against it before it
// proposes them (space_admission.go), so the state machine knows nothing of all this.

const (
	unlimited  = math.MaxInt64 / 4 // leaves room for sums
	maxReserve = 64 << 20

	spaceBusyEvery = 100 * time.Millisecond // between measurements while the log grows
	budgetTTL      = 5 * time.Second        // of a budget that is not renewed

	// limitTTL is how long the size limit of a silent voter still counts. That
	// covers a restart, and yet a dead voter does not hold up the others for long.
	limitTTL = time.Minute

	// warnPercent of the limit is where operators are warned.
	warnPercent = 80

	// scarceBytes is more than the log grows between two polls at the idle
	// pace. With less room the leader polls at the busy pace.
	scarceBytes = 512 << 20

	seeManual = `; see "The tree is full" in docs/troubleshooting.md`
)

// budget is what a member can still take, in bytes.
type budget struct {
	limit   int64  // of the state's size
	why     string // what sets limit
	limiter string // the member whose limit it is; earlier releases do not say

	backup backupLimits // earlier releases send none

	member string // the one with the least room
	room   int64  // for more log and the next snapshot together
	soon   int64  // room that a write can expect if it waits for compaction
	spare  int64  // for small writes, when there is no room for a snapshot
}

var noBudget = budget{limit: unlimited, room: unlimited, soon: unlimited, spare: unlimited}

// spend returns the budget after so many more bytes of log. It leaves soon as
// it is, since compaction gets these bytes back.
func (b budget) spend(bytes int64) budget {
	b.room, b.spare = b.room-bytes, b.spare-bytes
	return b
}

// onlyLimit returns what stays true of a budget while its member is silent.
func (b budget) onlyLimit() budget {
	b.room, b.soon, b.spare = unlimited, unlimited, unlimited
	return b
}

func (b budget) nearLimit(size int64) bool { return size >= b.limit/100*warnPercent }

// atLimit and diskFull say what is short, and what to do about it.
func (b budget) atLimit(size int64) string {
	return fmt.Sprintf("the tree takes %d bytes, and its size limit is %d, set by %s: "+
		"delete znodes, or raise that limit"+seeManual, size, b.limit, b.why)
}

func (b budget) diskFull() string {
	return fmt.Sprintf("the disk of %q is nearly full: delete znodes, or free space on it", b.member)
}

// restrict returns what both budgets allow.
func (b budget) restrict(o budget) budget {
	if o.limit < b.limit {
		b.limit, b.why, b.limiter = o.limit, o.why, o.limiter
	}
	for kind, l := range o.backup {
		b.backup.lower(kind, l)
	}
	if o.room < b.room {
		b.room, b.member = o.room, o.member
	}
	b.soon, b.spare = min(b.soon, o.soon), min(b.spare, o.spare)
	return b
}

// appendBudget encodes the budget of a log that ends at index. A reader ignores
// what a later release appends.
func appendBudget(to []byte, b budget, index uint64) []byte {
	to = codec.AppendUvarint(to, index)
	for _, v := range [...]int64{b.limit, b.room, b.soon, b.spare} {
		to = codec.AppendVarint(to, v)
	}
	to = codec.AppendString(codec.AppendString(codec.AppendString(to, b.why), b.member), b.limiter)
	for _, l := range b.backup {
		to = codec.AppendString(codec.AppendVarint(to, l.bytes), l.why)
	}
	return to
}

func readBudget(r *codec.Reader) (b budget, index uint64, err error) {
	index = r.Uvarint()
	for _, v := range [...]*int64{&b.limit, &b.room, &b.soon, &b.spare} {
		*v = min(max(r.Varint(), -unlimited), unlimited)
	}
	b.why, b.member = r.String(), r.String()
	if r.Len() > 0 {
		b.limiter = r.String()
	}
	if r.Len() > 0 {
		for kind := range b.backup {
			b.backup[kind] = backupLimit{max(r.Varint(), 0), r.String()}
		}
	}
	return b, index, r.Err()
}

// heldBudget is a budget, and when it was true.
type heldBudget struct {
	budget
	appended int64 // the store's AppendedBytes at that time
	at       time.Time
}

// fromLeader is the key of the budget that the leader has sent. No member has
// this id.
const fromLeader = ""

// Space is what a member knows of its own disk and memory, and of the voters'.
type Space struct {
	node  *node
	peers *peers
	reads *ReadIndex
	stats *Counters

	due     chan struct{} // capacity 1: the disk needs a snapshot
	changed chan struct{} // capacity 1: a budget was renewed
	learned chan struct{} // closed when learn returns

	beganEmpty atomic.Bool // the tree had no znodes when the member was first up to date

	compacting diskLock // held from the check for room until the snapshot is done

	unmeasured atomic.Int64 // by how much the last snapshot exceeded its estimate
	free       atomic.Int64 // as last measured; -1 if unknown

	measuring     diskLock // orders measurements, and guards the fields below
	capacity      int64
	writing       bool // a snapshot is under way
	memory        hostmemory.Limit
	memoryRead    time.Time
	goLimitAdvice sync.Once

	mu      sync.Mutex // guards the fields below
	own     heldBudget
	advised budget                   // what its memory allows, even if MaxDataBytes overrides that
	others  map[string]heldBudget    // by member, or fromLeader
	polling map[string]chan struct{} // by member; closed when the leader waits no more for its answer
}

func newSpace(n *node, p *peers, reads *ReadIndex, stats *Counters) *Space {
	s := &Space{
		node: n, peers: p, reads: reads, stats: stats,
		due: make(chan struct{}, 1), changed: make(chan struct{}, 1), learned: make(chan struct{}),
		compacting: newDiskLock(), measuring: newDiskLock(),
		own: heldBudget{budget: noBudget}, advised: noBudget,
		others: map[string]heldBudget{}, polling: map[string]chan struct{}{},
	}
	s.free.Store(-1)
	return s
}

// setWriting notes that a snapshot begins or has ended. It also drops a pending
// request for a snapshot, which this one serves.
func (s *Space) setWriting(is bool) {
	s.measuring.lock()
	defer s.measuring.unlock()
	s.writing = is
	select {
	case <-s.due:
	default:
	}
}

// footprint is the state's own estimate of its snapshot.
func (s *Space) footprint() (bytes int64) {
	s.node.machine.Read(func(st *state.State) { bytes = st.Footprint() })
	return bytes
}

// size is about how many bytes a snapshot takes.
func (s *Space) size() int64 { return s.footprint() + s.unmeasured.Load() }

// correctEstimate records by how much a written snapshot has exceeded the
// footprint of its state, so that size includes that.
func (s *Space) correctEstimate(footprint, written int64) {
	s.unmeasured.Store(max(written-footprint, 0))
}

// volume is a member's disk. Its capacity is what the member has or can have of
// it: what other programs take does not count.
type volume struct {
	raftstore.Usage
	capacity int64
}

// reserve is kept free for deletes, leases, and writes that are under way.
func (v volume) reserve() int64 { return min(v.capacity/16, maxReserve) }

// limit is the largest state of which two snapshots fit, with the reserve and
// twice as much for the log.
func (v volume) limit() int64 { return (v.capacity - 3*v.reserve()) / 2 }

// fits reports whether a snapshot can be written now. The margin is small for a
// small state, whose snapshot is the only way out of a volume full of log.
func (v volume) fits(size int64) bool { return v.Free >= size+min(size, v.reserve())/8 }

// trailing is how much of the log may stay after a snapshot.
func (v volume) trailing(size int64) int64 { return max(v.capacity-2*size-v.reserve(), 0) / 4 }

// measureVolume measures the disk. It removes the log's spare files once space
// is scarce, and the older snapshot once the member takes half of its capacity.
// It is false if the free space is unknown. The caller holds measuring.
func (s *Space) measureVolume(size int64) (volume, bool) {
	s.node.store.MakeRoom(size + scarceBytes)
	u, ok := s.node.store.Usage()
	if ok && u.Older > 0 && u.Log+u.Newest+u.Older+u.Partial > u.Free && s.node.store.Prune() == nil {
		u, ok = s.node.store.Usage()
	}
	if !ok {
		s.free.Store(-1)
		return volume{}, false
	}
	s.free.Store(u.Free)
	// While compaction removes files, the sizes are from different moments and
	// do not add up. So the last capacity stays.
	if !s.writing || s.capacity == 0 {
		s.capacity = u.Free + u.Log + u.Newest + u.Older + u.Partial
	}
	return volume{u, s.capacity}, true
}

// measure renews the member's own budget, and asks for a snapshot when the
// log has taken half of the room that it has.
func (s *Space) measure() (v volume, known bool) {
	s.measuring.lock()
	defer s.measuring.unlock()
	advised := s.memoryBudget()
	own := heldBudget{budget: advised, appended: s.node.store.AppendedBytes()}
	own.member, own.limiter = s.node.cfg.ID, s.node.cfg.ID
	if s.node.cfg.MaxDataBytes > 0 {
		own.limit = min(s.node.cfg.MaxDataBytes, unlimited)
		own.why = fmt.Sprintf("Config.MaxDataBytes (--max-data-bytes) of %q", s.node.cfg.ID)
		own.backup[treeSize], own.backup[treeMemory] = backupLimit{own.limit, own.why}, backupLimit{}
	}
	size := s.size()
	v, known = s.measureVolume(size)
	if known {
		restoring := false
		s.node.machine.Read(func(st *state.State) { restoring = st.Restoring() })
		disk := backupLimit{v.limit(), fmt.Sprintf("the disk of %q", s.node.cfg.ID)}
		own.backup.lower(treeSize, disk)
		if disk.bytes < own.limit {
			own.limit, own.why = disk.bytes, disk.why
		}
		own.room = v.Free + v.Older + v.Partial - v.reserve()
		own.soon, own.spare = own.room, v.Free-v.reserve()/4
		gain := v.Log + v.Newest - size
		if s.writing {
			own.soon = max(own.room, v.capacity-size-v.reserve())
			own.spare -= max(size-v.Partial, 0)
		} else if gain >= max(own.room-size, v.reserve()/8) && v.fits(size) && !restoring {
			own.soon += gain
			wait.Signal(s.due)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.own, s.advised = own, advised
	wait.Signal(s.changed)
	return v, known
}

// budget returns what this member and the voters can take now. The budget that
// the leader has sent counts only if relayed.
func (s *Space) budget(relayed bool) budget {
	appended := s.node.store.AppendedBytes()
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.own.spend(appended - s.own.appended)
	for id, o := range s.others {
		switch age := time.Since(o.at); {
		case age > limitTTL:
			delete(s.others, id)
		case id == fromLeader && !relayed:
		case age > s.node.load.Stretch(budgetTTL):
			b = b.restrict(o.onlyLimit())
		default:
			b = b.restrict(o.spend(appended - o.appended))
		}
	}
	return b
}

// monitor measures the disk, and on the leader polls the other members.
func (s *Space) monitor() {
	var polled time.Time
	life := s.node.life
	wait.Sleep(life.ctx, spaceBusyEvery)
	for grew := false; life.ctx.Err() == nil; {
		s.measure()
		b := s.budget(false)
		scarce := b.room-s.size() < scarceBytes
		if s.node.leading() && (scarce || time.Since(polled) >= pollEvery) {
			polled = time.Now()
			s.poll()
		}
		// The loop keeps its busy pace while a compaction is expected. After
		// that, or after the log has grown, it runs once more, to pass on the
		// budgets that this round collects.
		if grew || b.soon > b.room {
			grew = b.soon > b.room
			wait.Sleep(life.ctx, spaceBusyEvery)
			continue
		}
		select {
		case <-s.node.store.Appends():
			grew = wait.Sleep(life.ctx, spaceBusyEvery)
		case <-time.After(wait.UntilTick(time.Second)): // other programs may fill the disk
		case <-life.done():
		}
	}
}

// Usage returns the size of the state, its limit, and the free bytes of this
// member's disk. The last two are -1 if there is no limit, or it is unknown.
func (s *Space) Usage() (size, limit, free int64) {
	limit = s.budget(true).limit
	if limit == unlimited {
		limit = -1
	}
	return s.size(), limit, s.free.Load()
}

// Warning says why writes that grow the tree are refused or soon will be, or that
// MaxDataBytes lets it outgrow the memory. It is empty while there is enough space.
func (s *Space) Warning() string {
	s.mu.Lock()
	advised := s.advised
	s.mu.Unlock()
	switch b, size := s.budget(true), s.size(); {
	case b.nearLimit(size):
		return b.atLimit(size)
	case size > max(b.room, b.soon):
		return b.diskFull()
	case advised.nearLimit(size):
		return fmt.Sprintf("the tree takes %d bytes, and %s is enough for %d: "+
			"delete znodes, or add memory, and lower Config.MaxDataBytes to fit"+seeManual,
			size, advised.why, advised.limit)
	}
	return ""
}
