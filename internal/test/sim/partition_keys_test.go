// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
)

// keyCheck checks that no key is served under two valid locks at once.
type keyCheck struct {
	mu     sync.Mutex // guards the fields below
	inside map[*keyCall]struct{}
	last   map[string]string // the shard that each key was last served in
	calls  int
	moves  int // how often a key was served in another shard than before
}

// keyCall is one call of the function that Partitioner.Do runs.
type keyCall struct {
	key, shard, instance string
	token                zk.Token
	valid                func() bool
}

func newKeyCheck() *keyCheck {
	return &keyCheck{inside: map[*keyCall]struct{}{}, last: map[string]string{}}
}

// enter records that c has begun. A lock that is lost never becomes valid again,
// so it is enough to compare two calls when the later one begins.
func (k *keyCheck) enter(c *keyCall) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.inside[c] = struct{}{}
	k.calls++
	if last := k.last[c.key]; last != "" && last != c.shard {
		k.moves++
	}
	k.last[c.key] = c.shard
	for o := range k.inside {
		if o.key == c.key && (o.token != c.token || o.shard != c.shard) && c.valid() && o.valid() {
			return fmt.Errorf("%s is served under two valid locks: by %s in %s with token %v, and by %s in %s with token %v",
				c.key, o.instance, o.shard, o.token, c.instance, c.shard, c.token)
		}
	}
	return nil
}

func (k *keyCheck) leave(c *keyCall) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.inside, c)
}

func TestKeyCheckFindsTwoOwners(t *testing.T) {
	valid, lost := func() bool { return true }, func() bool { return false }
	for name, c := range map[string]struct {
		earlier keyCall
		left    bool
		want    bool
	}{
		"another lock of the shard": {keyCall{key: "k", shard: "a", token: 1, valid: valid}, false, true},
		"another shard":             {keyCall{key: "k", shard: "b", token: 2, valid: valid}, false, true},
		"the same lock":             {keyCall{key: "k", shard: "a", token: 2, valid: valid}, false, false},
		"another key":               {keyCall{key: "j", shard: "b", token: 1, valid: valid}, false, false},
		"a lost lock":               {keyCall{key: "k", shard: "b", token: 1, valid: lost}, false, false},
		"a call that has returned":  {keyCall{key: "k", shard: "b", token: 1, valid: valid}, true, false},
	} {
		k := newKeyCheck()
		k.enter(&c.earlier)
		if c.left {
			k.leave(&c.earlier)
		}
		if err := k.enter(&keyCall{key: "k", shard: "a", token: 2, valid: valid}); (err != nil) != c.want {
			t.Errorf("%s: got %v, want an error: %t", name, err, c.want)
		}
	}
}

const (
	keysPart = "Partitioner keys"
	keysPath = "/keys"
	keyCount = 10
)

func keyName(n int) string { return fmt.Sprint("key-", n) }

// keyService is a sharded service whose list of shards keeps changing. Its
// instances outlive the faults, so that its check sees whether they recover.
type keyService struct {
	*run
	owners    *keyCheck
	list      atomic.Pointer[[]string] // the shards that all instances should adopt
	instances sync.Map                 // *keyInstance, by Addr
	started   atomic.Int64
}

type keyInstance struct {
	*recipes.Partitioner
	stop   context.CancelFunc
	done   chan struct{}
	listed sync.Map // has the shards that were ever in its list
	loaded sync.Map // has each token under which Load has succeeded
}

func (r *run) keysPart() part {
	k := &keyService{run: r, owners: newKeyCheck()}
	k.list.Store(&[]string{"s0", "s1", "s2", "s3"})
	return part{keysPart, 5, func(client int, random *rand.Rand) {
		switch {
		case client == 0:
			k.changeLists(random)
		case client%4 == 1:
			k.sendRequests(random)
		default:
			k.restartInstance(fmt.Sprint("instance-", client), random)
		}
	}, k.recovers}
}

// TestKeysHaveOneOwner runs the faults of TestSimulation with no other workload
// than a keyService, so that many seeds are affordable.
func TestKeysHaveOneOwner(t *testing.T) {
	t.Parallel()
	testsize.Search(t, seedsOf(*seeds, testsize.Scale(2, 8, 8)), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) { withRun(t, shaped(seed), func(r *run) { r.playAlone(r.keysPart()) }) })
	})
}

// playAlone runs and checks only one part.
func (r *run) playAlone(p part) {
	for client := range p.clients + int(r.seed%4) {
		r.work.Go(func() { p.work(client, rand.New(rand.NewPCG(r.seed, uint64(100+client)))) })
	}
	n := r.injectFaults()
	if err := n.heal(r.whole); err != nil {
		r.t.Fatal(err)
	}
	r.alive()
	r.rest()
	if err := n.finish(); err != nil {
		r.t.Fatal(err)
	}
	time.Sleep(r.settle) // a session that was expired by force stays until its lease has run out
	s, err := r.c.Member(r.members()[0]).Session(r.whole)
	if err == nil {
		err = p.check(r.whole, s)
	}
	if err != nil {
		r.t.Error(err)
	}
}

// troubled reports true in one of n calls, until the faults end.
func (k *keyService) troubled(n int) bool { return k.ctx.Err() == nil && rand.IntN(n) == 0 }

func (k *keyService) changeLists(random *rand.Rand) {
	for k.idle(random, 10_000) {
		list := someShards(random)
		k.h.note("the shards of %s are now %v", keysPath, list)
		k.list.Store(&list)
	}
}

func someShards(random *rand.Rand) (list []string) {
	for _, n := range random.Perm(8)[:2+random.IntN(5)] {
		list = append(list, fmt.Sprint("s", n))
	}
	return list
}

// anyProcess returns a member or a client, or nil.
func (r *run) anyProcess(random *rand.Rand) process {
	if m := r.c.Member(oneOf(random, r.members()...)); m != nil {
		return r.orRemote(m, random)
	}
	return nil
}

// restartInstance runs one instance after another. Each stops gracefully or
// crashes, except for the last one, which keeps running.
func (k *keyService) restartInstance(id string, random *rand.Rand) {
	for k.idle(random, 2000) {
		host := k.anyProcess(random)
		if host == nil {
			continue
		}
		var src zk.SessionSource = host
		crash := func() error { return nil }
		if random.IntN(4) == 0 {
			s, err := host.NewSession(k.ctx, zk.SessionConfig{})
			if err != nil {
				continue
			}
			src, crash = s, s.Close
		}
		k.did(keysPart)
		in := k.start(src, id, crash, random)
		select {
		case <-time.After(millis(500 + random.IntN(30_000))):
		case <-in.done:
		case <-k.ctx.Done():
			return
		}
		crash()
		in.stop()
		if random.IntN(4) > 0 { // otherwise two instances have the same ID for a while
			<-in.done
		}
	}
}

// start runs an instance, and calls cleanUp once it has stopped. The seed decides
// whether all instances use Assign, all use a Planner, or they differ.
func (k *keyService) start(src zk.SessionSource, id string, cleanUp func() error, random *rand.Rand) *keyInstance {
	ctx, stop := context.WithCancel(k.whole)
	in := &keyInstance{Partitioner: recipes.NewPartitioner(src, keysPath, id, nil), stop: stop, done: make(chan struct{})}
	in.Addr, in.Quiet = fmt.Sprint(id, "#", k.started.Add(1)), millis(100+random.IntN(400))
	in.Assign = oneOf(random, recipes.Rendezvous, recipes.Deal)
	if style := k.seed / 2 % 4; style >= 2 || style == 1 && random.IntN(2) == 0 {
		in.Planner = k.unreliable(recipes.Even(1 + random.IntN(3)))
	}
	if random.IntN(4) > 0 {
		in.Retry = &recipes.Backoff{Base: 100 * time.Millisecond, Max: 2 * time.Second}
	}
	if random.IntN(4) > 0 {
		in.Load = k.load(in, oneOf(random, 1, 8, 8, 1000, 1000))
	}
	k.adoptList(in)
	k.instances.Store(in.Addr, in)
	k.h.note("%s starts, with a Planner: %t", in.Addr, in.Planner != nil)

	running, returned := context.WithCancel(context.Background())
	var helpers sync.WaitGroup
	helpers.Go(func() {
		for sleep(running, millis(rand.IntN(1500))) {
			k.adoptList(in)
		}
	})
	for n := range keyCount { // so that whoever may serve a key is nearly always serving it
		helpers.Go(func() {
			for sleep(running, millis(rand.IntN(200))) {
				k.serve(running, in, keyName(n), nil)
			}
		})
	}
	k.watch.Go(func() {
		defer close(in.done)
		defer cleanUp()
		err := in.Run(ctx, func(ctx context.Context, shard string, _ *recipes.Held) error {
			if _, ok := in.listed.Load(shard); !ok {
				k.t.Errorf("%s owns %s, which was never in its list", in.Addr, shard)
			}
			if in.Retry != nil && k.troubled(10) && sleep(ctx, millis(rand.IntN(2000))) {
				return failShard(rand.IntN(2))
			}
			<-ctx.Done()
			time.Sleep(millis(rand.IntN(100))) // it saves the shard
			return nil
		})
		k.h.note("%s has stopped: %v", in.Addr, err)
		if errors.Is(err, errShard) && ctx.Err() == nil && (in.Retry != nil || in.Planner != nil) {
			k.t.Errorf("%s has stopped because of one shard: %v", in.Addr, err)
		}
		returned()
		helpers.Wait()
	})
	return in
}

func (k *keyService) adoptList(in *keyInstance) {
	list := *k.list.Load()
	for _, shard := range list {
		in.listed.Store(shard, true)
	}
	if err := in.SetItems(list); err != nil {
		k.t.Error(err)
	}
}

// load returns a Load that fails in one of n calls.
func (k *keyService) load(in *keyInstance, n int) func(context.Context, string, *recipes.Held) error {
	return func(ctx context.Context, _ string, h *recipes.Held) error {
		if !sleep(ctx, millis(rand.IntN(300))) {
			return ctx.Err()
		}
		if k.troubled(n) {
			return errShard
		}
		in.loaded.Store(h.Token(), true)
		return nil
	}
}

type planner = func(context.Context, recipes.Fleet) (recipes.Plan, error)

// unreliable returns a Planner that sometimes fails, panics, is slow or makes a
// senseless plan.
func (k *keyService) unreliable(good planner) planner {
	return func(ctx context.Context, f recipes.Fleet) (recipes.Plan, error) {
		switch {
		case k.troubled(20):
			return nil, failShard(rand.IntN(2))
		case k.troubled(50):
			sleep(ctx, millis(rand.IntN(3000)))
		case k.troubled(30):
			ids := append(slices.Sorted(maps.Keys(f.Hosts)), "absent", "")
			plan := recipes.Plan{"unlisted": ids}
			for _, shard := range f.Items {
				plan[shard] = ids[rand.IntN(len(ids)+1):]
			}
			return plan, nil
		}
		return good(ctx, f)
	}
}

// serve calls Do, and calls effect, unless that is nil, if Do serves the key. A
// few calls take longer than a session timeout, and ignore their context.
func (k *keyService) serve(ctx context.Context, in *keyInstance, key string, effect func(shard string)) error {
	return in.Do(ctx, key, func(_ context.Context, shard string, h *recipes.Held) error {
		if _, ok := in.loaded.Load(h.Token()); !ok && in.Load != nil {
			k.t.Errorf("%s serves %s before it has loaded it", in.Addr, shard)
		}
		c := &keyCall{key, shard, in.Addr, h.Token(), h.Valid}
		defer k.owners.leave(c)
		if err := k.owners.enter(c); err != nil {
			k.h.note("%v", err)
			k.t.Error(err)
		}
		if effect != nil {
			effect(shard)
		}
		if k.troubled(200) {
			time.Sleep(millis(rand.IntN(6000)))
		}
		time.Sleep(millis(rand.IntN(600)))
		return nil
	})
}

// request routes one request, and returns the shard that has served it.
func (k *keyService) request(ctx context.Context, via *recipes.Partitioner, key string) (served string, err error) {
	err = via.Route(ctx, key, func(ctx context.Context, o recipes.Owner) error {
		in, ok := k.instances.Load(o.Addr)
		if !ok {
			return fmt.Errorf("the owner %+v has never run", o)
		}
		return k.serve(ctx, in.(*keyInstance), key, func(shard string) {
			if served != "" {
				k.t.Errorf("a request for %s is served by %s, and again by %s", key, served, shard)
			}
			served = shard
		})
	})
	return served, err
}

// sendRequests routes through Partitioners that never run, and whose own lists
// are outdated.
func (k *keyService) sendRequests(random *rand.Rand) {
	for k.idle(random, 500) {
		if src := k.anyProcess(random); src != nil {
			router := recipes.NewPartitioner(src, keysPath, "", *k.list.Load())
			ctx, cancel := context.WithTimeout(k.ctx, 5*time.Second)
			for ctx.Err() == nil && k.idle(random, 200) {
				k.request(ctx, router, keyName(random.IntN(keyCount))) // any error is possible during the faults
			}
			cancel()
		}
	}
}

func (k *keyService) running() (list []*keyInstance) {
	for _, v := range k.instances.Range {
		in := v.(*keyInstance)
		select {
		case <-in.done:
		default:
			list = append(list, in)
		}
	}
	return list
}

// recovers checks that the instances that have survived the faults serve exactly
// the last list of shards, and map every key by it. It then stops them.
func (k *keyService) recovers(_ context.Context, s *zk.Session) error {
	m := s.Member()
	ctx, cancel := k.within(90 * time.Second) // the longest backoff of a failed Load is a minute
	defer cancel()
	defer func() {
		for _, in := range k.running() {
			in.stop()
			<-in.done
		}
		k.owners.mu.Lock()
		defer k.owners.mu.Unlock()
		k.t.Logf("%s: %d instances, %d calls, %d moves of a key", keysPart, k.started.Load(), k.owners.calls, k.owners.moves)
	}()
	for {
		if len(k.running()) == 0 { // their members have crashed, or their sessions have expired
			k.start(m, "last", func() error { return nil }, rand.New(rand.NewPCG(k.seed, 7)))
		}
		attempt, cancel := k.within(5 * time.Second)
		err := k.servesAll(attempt, m)
		cancel()
		if err == nil || !sleep(ctx, time.Second) {
			return err
		}
	}
}

func (k *keyService) servesAll(ctx context.Context, m *zk.Member) error {
	list := slices.Sorted(slices.Values(*k.list.Load()))
	router := recipes.NewPartitioner(m, keysPath, "", nil)
	shards, err := router.Shards(ctx)
	if err != nil {
		return err
	}
	if !slices.EqualFunc(shards, list, func(st recipes.ShardStatus, name string) bool { return st.Item == name && st.Serving }) {
		return fmt.Errorf("the shards are %+v, want all of %v to be served", shards, list)
	}
	routers := []*recipes.Partitioner{router}
	for _, in := range k.running() {
		routers = append(routers, in.Partitioner)
	}
	unplanned := recipes.NewPartitioner(m, keysPath+"-unused", "", list) // it maps keys by its own list
	errs := make([]error, keyCount)
	var requests sync.WaitGroup
	for n := range keyCount {
		requests.Go(func() {
			want, _ := unplanned.Owner(ctx, keyName(n))
			if got, err := k.request(ctx, routers[n%len(routers)], keyName(n)); err != nil || got != want.Item {
				errs[n] = fmt.Errorf("%s is served by %q, %v; want %s", keyName(n), got, err, want.Item)
			}
		})
	}
	requests.Wait()
	return errors.Join(errs...)
}
