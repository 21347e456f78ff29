// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"maps"
	"math"
	"net/http"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
)

// Each Go block of the pages in cookbookDocs is the body of a function of this
// file, and TestCookbookSnippetsRun runs them all.

func oneAtATime(ctx context.Context, m zk.SessionSource, report func(context.Context) error) error {
	return recipes.NewLock(m, "/app/report").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		return report(ctx) // ctx is canceled if the lock is lost
	})
}

func goesOn(ctx context.Context, m zk.SessionSource, report func(context.Context) error) error {
	lock := recipes.NewLock(m, "/app/report")
	return recipes.Again(ctx, func(ctx context.Context) error {
		return lock.Do(ctx, func(ctx context.Context, h *recipes.Held) error { return report(ctx) })
	})
}

func whatWentWrong(ctx context.Context, m zk.SessionSource, report func(context.Context) error) string {
	waiting, stopWaiting := context.WithTimeout(ctx, time.Minute)
	defer stopWaiting()
	h, err := recipes.NewLock(m, "/app/report").Acquire(waiting)
	switch {
	case recipes.Ended(ctx, err):
		return "shutting down" // nothing to log
	case errors.Is(err, recipes.ErrNotAcquired):
		return "the lock was busy for a minute"
	case errors.Is(err, zk.ErrUnavailable) || errors.Is(err, zk.ErrSuspended):
		return "no quorum"
	case err != nil:
		return err.Error()
	}
	defer h.Release(ctx)
	held, cancel := h.Context(ctx)
	defer cancel()
	return fmt.Sprint(report(held))
}

func unlessItRuns(ctx context.Context, m zk.SessionSource, report func(context.Context) error) error {
	h, err := recipes.NewLock(m, "/app/report").TryAcquire(ctx)
	if errors.Is(err, recipes.ErrNotAcquired) {
		return nil // it is running elsewhere
	} else if err != nil {
		return err
	}
	defer h.Release(ctx)
	held, cancel := h.Context(ctx)
	defer cancel()
	return report(held)
}

func afterACrash(ctx context.Context, m zk.SessionSource, print func(context.Context) error) error {
	printer := recipes.NewLock(m, "/app/printer")
	printer.Grace = 30 * time.Second // only after a crash, not after a release
	return printer.Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		return print(ctx)
	})
}

func beyondTheCaller(ctx context.Context, h *recipes.Held, upload func(context.Context) error) <-chan error {
	mine, done := h.Retain(), make(chan error, 1) // the caller may release h meanwhile
	go func() {
		held, cancel := mine.Context(ctx)
		defer cancel()
		done <- errors.Join(upload(held), mine.Release(ctx)) // the last release frees the lock
	}()
	return done
}

func onceAnHour(ctx context.Context, m zk.SessionSource, report func(context.Context) error) error {
	_, err := recipes.NewTimedLease(m, "/app/hourly", rand.Text(), 55*time.Minute).Try(ctx)
	if errors.Is(err, recipes.ErrNotAcquired) {
		return nil // it was done within the last 55 minutes
	} else if err != nil {
		return err
	}
	return report(ctx) // not released: the lease keeps later attempts out
}

func nightly(ctx context.Context, m zk.SessionSource, zone *time.Location, report func(context.Context, time.Time) error) error {
	job := recipes.NewCron(m, "/app/report", recipes.Daily(2, 30))
	job.Location = zone // the default is UTC
	return job.Run(ctx, func(ctx context.Context, tick *recipes.Tick) error {
		return report(ctx, tick.Time)
	})
}

func pauseNightly(ctx context.Context, m zk.SessionSource, paused bool) error {
	return recipes.NewCron(m, "/app/report", nil).SetPaused(ctx, paused)
}

func runNightlyNow(ctx context.Context, m zk.SessionSource) error {
	return recipes.NewCron(m, "/app/report", nil).RunNow(ctx)
}

func effectsInTheTree(ctx context.Context, h *recipes.Held, state []byte) error {
	_, err := h.Fenced().Set(ctx, "/app/state", state, zk.AnyVersion)
	if err != nil {
		return err // recipes.ErrLost: nothing was written
	}
	_, _, err = recipes.NewCounter(h.Fenced(), "/app/changes").Add(ctx, 1) // recipes are fenced too
	return err
}

func effectsElsewhere(ctx context.Context, h *recipes.Held, charge func(ctx context.Context, token zk.Token) error) error {
	if err := h.Err(); err != nil {
		return err // already known to be lost
	}
	return charge(ctx, h.Token()) // the receiver rejects a token lower than one it has seen
}

func askForIt(ctx context.Context, m zk.SessionSource) error {
	queue, err := recipes.NewLock(m, "/app/report").Contenders(ctx)
	if err != nil || len(queue) == 0 {
		return err
	}
	return recipes.Revoke(ctx, m, queue[0]) // closes the holder's Held.Revoked()
}

func readersAndWriters(ctx context.Context, m zk.SessionSource, rebuild, serve func() error) error {
	lock := recipes.NewRWLock(m, "/app/catalogue")
	write, err := lock.Lock(ctx)
	if err != nil {
		return err
	}
	defer write.Release(ctx)
	if err := rebuild(); err != nil {
		return err
	}
	read, err := lock.Downgrade(ctx, write) // admits other readers, but no writer
	if err != nil {
		return err
	}
	defer read.Release(ctx)
	return serve()
}

func severalLocks(ctx context.Context, m zk.SessionSource, transfer zk.Op) error {
	h, err := recipes.LockAll(ctx, m, "/locks/bob", "/locks/alice") // in any order
	if err != nil {
		return err
	}
	defer h.Release(ctx)
	_, err = h.Fenced().Txn(ctx, transfer)
	return err
}

func lockByName(ctx context.Context, m zk.SessionSource, name string, rebuild func() error) error {
	files := recipes.NewKeyedLock(m, "/app/files") // one for the whole process
	if err := files.Lock(ctx, name); err != nil {  // any string
		return err
	}
	defer files.Unlock(name)
	return rebuild()
}

func atMostThree(ctx context.Context, m zk.SessionSource, download func(context.Context) error) error {
	downloads := recipes.NewSemaphore(m, "/app/downloads", 3)
	return recipes.Do(ctx, downloads.Acquire, func(ctx context.Context, h *recipes.Held) error {
		return download(ctx) // ctx is canceled if the unit is lost
	})
}

func sharedLimit(ctx context.Context, m zk.SessionSource, work func(context.Context, *recipes.Held) error) error {
	workers := &recipes.Semaphore{Session: m, Path: "/app/workers", Limit: 4, SharedLimit: true}
	return recipes.Do(ctx, workers.Acquire, work) // anywhere, at any time: workers.SetLimit(ctx, 8)
}

func oneLeads(ctx context.Context, m zk.SessionSource, schedule func(context.Context, *recipes.Leadership) error) error {
	election := recipes.NewElection(m, "/app/scheduler")
	return election.Run(ctx, []byte("10.0.0.1:8080"), func(ctx context.Context, l *recipes.Leadership) error {
		return schedule(ctx, l) // return when ctx is canceled; an error ends the candidacy
	})
}

func leadsAlone(ctx context.Context, m zk.SessionSource, schedule func(ctx context.Context, round int) error) error {
	election := recipes.NewElection(m, "/app/scheduler")
	return election.Run(ctx, []byte("10.0.0.1:8080"), func(ctx context.Context, l *recipes.Leadership) error {
		rounds := recipes.NewValue[int](l.Fenced(), "/app/rounds") // only the leader can change it
		round, _, err := rounds.Get(ctx)                           // as the last leader left it
		for ; err == nil; round++ {
			if err = schedule(ctx, round); err == nil {
				err = rounds.Set(ctx, round+1)
			}
		}
		return err
	})
}

func whoLeads(ctx context.Context, m zk.SessionSource, sendTo func(addr string)) error {
	var last error
	for leader, err := range recipes.NewElection(m, "/app/scheduler").Observe(ctx) {
		if last = err; err != nil {
			log.Print(err) // the loop ends by itself if the error is final
			continue
		}
		sendTo(string(leader.Value)) // empty while there is no leader
	}
	return last
}

func liveConfig(ctx context.Context, m zk.SessionSource) (workers func() int, err error) {
	type config struct{ Workers int }
	conf := recipes.NewValue[config](m, "/app/config").ValidateWith(func(c config) error {
		if c.Workers < 1 {
			return errors.New("workers must be positive")
		}
		return nil
	})
	conf.Default = config{Workers: 4}
	live, err := conf.Live(ctx) // follows the value until ctx is canceled
	if err != nil {
		return nil, err
	}
	return func() int { return live.Get().Workers }, nil
}

// config is the type that liveConfig declares, with a field of the next release.
type config struct{ Workers, Retries int }

func changeConfiguration(ctx context.Context, conf *recipes.Value[config]) error {
	_, err := conf.Update(ctx, func(c config) (config, error) {
		c.Workers++ // runs again after a conflict, so it must have no side effects
		return c, nil
	})
	return err
}

func followSubtree(ctx context.Context, m zk.SessionSource, changed func(recipes.Change) error) error {
	cache := recipes.NewCache(m, "/app/routes")
	if err := cache.Start(ctx); err != nil {
		return err
	}
	defer cache.Close()
	for change, err := range cache.Changes(ctx) { // starts with the existing znodes, as Added
		if err != nil {
			return err
		}
		if err := changed(change); err != nil {
			return err
		}
	}
	return nil
}

func mirrorTree(ctx context.Context, m zk.SessionSource, cursor zk.Zxid, mirror map[string]string, save func(zk.Zxid)) error {
	for update, err := range recipes.Follow(ctx, m, "/app", zk.FeedOptions{After: cursor, Snapshot: true}) {
		if err != nil {
			return err
		}
		if update.Snapshot { // the whole subtree follows
			clear(mirror)
		}
		for _, c := range update.Changes {
			if c.Gone() { // deleted, or no longer readable
				delete(mirror, c.Path)
			} else {
				mirror[c.Path] = c.Data
			}
		}
		save(update.Zxid) // the next cursor for this mirror; an empty one starts at 0
	}
	return nil
}

func beThere(ctx context.Context, m zk.SessionSource, work func(context.Context) error) error {
	me, err := recipes.NewGroup(m, "/app/workers").Join(ctx, "worker-7", []byte("10.0.0.7:8080"))
	if err != nil {
		return err
	}
	defer me.Close()
	return work(ctx)
}

func whoIsThere(ctx context.Context, m zk.SessionSource, use func([]recipes.Member)) error {
	var last error
	for members, err := range recipes.NewGroup(m, "/app/workers").Watch(ctx) {
		if last = err; err != nil {
			log.Print(err) // the loop ends by itself if the error is final
			continue
		}
		use(members)
	}
	return last
}

func onceAllHaveStarted(ctx context.Context, m zk.SessionSource, plan func([]recipes.Member) error) error {
	members, err := recipes.NewGroup(m, "/app/workers").Settled(ctx, 5*time.Second)
	if err != nil {
		return err
	}
	return plan(members) // no member has joined or left for five seconds
}

func keepItThere(ctx context.Context, m zk.SessionSource, newState <-chan []byte) error {
	p := recipes.NewPresence(m, "/app/status/host-1", []byte("starting"))
	if err := p.Start(ctx); err != nil {
		return err
	}
	defer p.Close()
	for state := range newState {
		if err := p.Set(ctx, state); err != nil {
			return err
		}
	}
	return nil
}

func outliveRestarts(ctx context.Context, m zk.SessionSource) error {
	p := recipes.NewTTLPresence(m, "/app/installed/host-1", 10*time.Minute)
	if err := p.Start(ctx); err != nil {
		return err
	}
	return p.Stop(ctx) // the znode stays for six to ten minutes
}

func shareItems(ctx context.Context, m zk.SessionSource, id string, work func(context.Context, string, *recipes.Held) error) error {
	shards := []string{"shard-0", "shard-1", "shard-2", "shard-3"}
	p := recipes.NewPartitioner(m, "/app/shards", id, shards)
	p.Addr = "10.0.0.7:8080"    // where the other instances reach this one
	p.Planner = recipes.Even(4) // equal shares, and at most four shards moving at a time
	p.Retry = &recipes.Backoff{Base: time.Second, Max: time.Minute}
	return p.Run(ctx, work)
}

func loadAndSave(ctx context.Context, p *recipes.Partitioner, load func(context.Context, string, *recipes.Held) error, save func(context.Context, string, *recipes.Held) error) error {
	p.Load = load
	return p.Run(ctx, func(ctx context.Context, shard string, h *recipes.Held) error {
		<-ctx.Done() // the drain is over, or the lock is lost
		for {
			saving, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
			err := save(saving, shard, h) // ctx itself would make every call fail
			cancel()
			if err == nil || !h.Valid() {
				return err
			}
			time.Sleep(time.Second)
		}
	})
}

func pinShard(p *recipes.Partitioner, size string) {
	p.Data = size // "large" or "small"
	p.Planner = func(ctx context.Context, f recipes.Fleet) (recipes.Plan, error) {
		f.Items = slices.DeleteFunc(f.Items, func(shard string) bool { return shard == "shard-0" })
		plan, err := recipes.Even(4)(ctx, f)
		if err != nil {
			return nil, err
		}
		plan["shard-0"] = []string{"no-large-machine"} // an absent ID raises the alert
		for _, id := range slices.Sorted(maps.Keys(f.Hosts)) {
			if h := f.Hosts[id]; h.Data == "large" && !h.Leaving {
				plan["shard-0"] = []string{id}
			}
		}
		return plan, nil
	}
}

func routeRequest(ctx context.Context, p *recipes.Partitioner, user string, forward func(ctx context.Context, addr, user string) error) error {
	return p.Route(ctx, user, func(ctx context.Context, owner recipes.Owner) error {
		return forward(ctx, owner.Addr, user) // returns recipes.ErrNotOwner if the receiver does
	})
}

func serveRequest(ctx context.Context, p *recipes.Partitioner, user string, serve func(ctx context.Context, shard, user string) error) error {
	return p.Do(ctx, user, func(ctx context.Context, shard string, h *recipes.Held) error {
		return serve(ctx, shard, user) // the shard stays here until this returns
	})
}

func produce(ctx context.Context, m zk.SessionSource) error {
	jobs := recipes.NewQueue[string](m, "/app/jobs")
	_, err := jobs.Enqueue(ctx, "resize cat.jpg", recipes.EnqueueOptions{Key: "resize/cat.jpg"})
	return err
}

func produceBatch(ctx context.Context, m zk.SessionSource, orders []string) error {
	jobs := recipes.NewQueue[string](m, "/app/jobs")
	var batch []zk.Op
	for _, order := range orders {
		ops, err := jobs.EnqueueOps(ctx, "ship "+order, recipes.EnqueueOptions{ID: order})
		if err != nil {
			return err
		}
		batch = append(batch, ops...)
	}
	s, err := m.Session(ctx)
	if err != nil {
		return err
	}
	_, err = s.Txn(ctx, batch...) // all jobs or none
	return err
}

func consumeQuickly(ctx context.Context, m zk.SessionSource, work func(ctx context.Context, job string) error) error {
	jobs, dead := recipes.NewQueue[string](m, "/app/jobs"), recipes.NewQueue[string](m, "/app/dead")
	retry := recipes.Retry[string]{Times: 5, Failed: dead, Prefetch: 500}
	return jobs.Work(ctx, 8, retry, func(ctx context.Context, job *recipes.Message[string]) error {
		return work(ctx, job.Value)
	})
}

func consume(ctx context.Context, m zk.SessionSource, work func(ctx context.Context, job string) error) error {
	jobs, dead := recipes.NewQueue[string](m, "/app/jobs"), recipes.NewQueue[string](m, "/app/dead")
	retry := recipes.Retry[string]{
		Times: 5, Failed: dead, // max attempts, and the dead-letter queue
		Timeout: time.Minute, // for each attempt
		Grace:   time.Second, // to finish once ctx is done
	}
	return jobs.Work(ctx, 8, retry, func(ctx context.Context, job *recipes.Message[string]) error {
		return work(ctx, job.Value) // nil acknowledges the job; an error retries it
	})
}

func snooze(ctx context.Context, m zk.SessionSource, send func(context.Context, string) (retryAfter time.Duration, err error)) error {
	jobs := recipes.NewQueue[string](m, "/app/jobs")
	return jobs.Work(ctx, 8, recipes.Retry[string]{}, func(ctx context.Context, job *recipes.Message[string]) error {
		retryAfter, err := send(ctx, job.Value)
		if retryAfter > 0 {
			return job.Nack(ctx, retryAfter)
		}
		return err
	})
}

func payOnce(ctx context.Context, m zk.SessionSource, pay func(context.Context, string) error) error {
	payments, unclear := recipes.NewQueue[string](m, "/app/payments"), recipes.NewQueue[string](m, "/app/unclear")
	retry := recipes.Retry[string]{Times: 1, Failed: unclear, Grace: time.Second}
	return payments.Work(ctx, 8, retry, func(ctx context.Context, job *recipes.Message[string]) error {
		if err := pay(ctx, job.Value); err != nil {
			return fmt.Errorf("%w: %w", recipes.ErrGiveUp, err)
		}
		return nil
	})
}

func redrive(ctx context.Context, m zk.SessionSource, show func(name string, attempts int, why string)) error {
	dead := recipes.NewQueue[string](m, "/app/dead")
	for job, err := range dead.Jobs(ctx, "") {
		if _, undecodable := errors.AsType[*recipes.DecodeError](err); err != nil && !undecodable {
			return err
		}
		show(job.Name, job.Attempts, job.Error)
	}
	_, err := dead.Redrive(ctx, nil) // all of them, each back to the queue it came from
	return err
}

// Mail is the job of the snippets on kinds.
type Mail struct{ To string }

func workKinds(ctx context.Context, m zk.SessionSource, send func(context.Context, Mail) error, resize func(context.Context, string) error) error {
	sendMail := jobs.Kind[Mail]{Name: "mail", Times: 5, Timeout: time.Minute} // usually package variables
	thumbnail := jobs.Kind[string]{Name: "thumbnail", Times: 3}

	pool := jobs.NewPool(m, "/app/pool")
	sendMail.Handle(pool, func(ctx context.Context, job *jobs.Job[Mail]) error { return send(ctx, job.Args) })
	thumbnail.Handle(pool, func(ctx context.Context, job *jobs.Job[string]) error { return resize(ctx, job.Args) })

	if _, err := sendMail.Enqueue(ctx, pool, Mail{To: "ada"}, recipes.EnqueueOptions{}); err != nil {
		return err
	}
	return pool.Work(ctx, 20) // 20 jobs at a time, of all kinds together
}

func wrapKinds(pool *jobs.Pool, log *slog.Logger) {
	pool.Wrap = func(ctx context.Context, job *jobs.Job[any], next func(context.Context) error) error {
		err := next(ctx)
		log.Info("job ended", "kind", job.Kind, "attempt", job.Attempt, "err", err)
		return err
	}
}

func replaceJob(ctx context.Context, m zk.SessionSource, text string, at time.Time) error {
	reminders := recipes.NewQueue[string](m, "/app/reminders")
	_, err := reminders.Enqueue(ctx, text, recipes.EnqueueOptions{ID: "meeting-7", Replace: true, Delay: time.Until(at)})
	return err // recipes.ErrNotAcquired if the old reminder is being sent
}

func successor(ctx context.Context, m zk.SessionSource, poll func(context.Context, string) error) error {
	feeds := recipes.NewQueue[string](m, "/app/feeds")
	return feeds.Work(ctx, 8, recipes.Retry[string]{}, func(ctx context.Context, job *recipes.Message[string]) error {
		if err := poll(ctx, job.Value); err != nil {
			return err
		}
		next, err := feeds.EnqueueOps(ctx, job.Value, recipes.EnqueueOptions{ID: job.ID(), Delay: time.Minute})
		if err != nil {
			return err
		}
		return job.AckWith(ctx, next...) // frees the id, and takes it again
	})
}

func alsoAtStart(ctx context.Context, m zk.SessionSource) error {
	queue := recipes.NewQueue[string](m, "/app/jobs")
	enqueue := func(ctx context.Context, _ *recipes.Tick) error {
		_, err := queue.Enqueue(ctx, "refresh", recipes.EnqueueOptions{ID: "refresh"})
		return err
	}
	if err := enqueue(ctx, nil); err != nil {
		return err
	}
	return recipes.NewCron(m, "/app/refresh", recipes.Every(time.Hour)).Run(ctx, enqueue)
}

func followJob(ctx context.Context, m zk.SessionSource, show func(recipes.JobStatus, string, []byte)) error {
	jobs := recipes.NewQueue[string](m, "/app/jobs")
	_, err := jobs.Enqueue(ctx, "export", recipes.EnqueueOptions{ID: "export-42", Keep: 24 * time.Hour})
	if err != nil {
		return err
	}
	job, err := jobs.Job(ctx, "export-42") // on any instance
	if err != nil {
		return err
	}
	show(job.Status, job.Error, job.Result)
	_, err = jobs.Cancel(ctx, "export-42")
	return err
}

func limitQueue(ctx context.Context, m zk.SessionSource) error {
	jobs := recipes.NewQueue[string](m, "/app/jobs")
	if err := jobs.SetLimit(ctx, 10); err != nil { // at most 10 jobs run, on all instances together
		return err
	}
	return jobs.SetPaused(ctx, true) // running jobs finish, and no other starts
}

func atTheRate(ctx context.Context, m zk.SessionSource, work func(context.Context, string) error) error {
	jobs, dead := recipes.NewQueue[string](m, "/app/jobs"), recipes.NewQueue[string](m, "/app/dead")
	limit := recipes.NewRate(m, "/app/calls", 20, time.Minute)
	retry := recipes.Retry[string]{Times: 5, Failed: dead} // no Timeout
	return jobs.Work(ctx, 8, retry, func(ctx context.Context, job *recipes.Message[string]) error {
		if err := limit.Wait(ctx, 1); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		return work(ctx, job.Value)
	})
}

func resultsOnce(ctx context.Context, m zk.SessionSource, work func(job string) (result []byte, err error)) error {
	jobs := recipes.NewQueue[string](m, "/app/jobs")
	return jobs.Work(ctx, 1, recipes.Retry[string]{After: time.Minute}, func(ctx context.Context, job *recipes.Message[string]) error {
		result, err := work(job.Value)
		if err != nil {
			return err // retried later, on any instance
		}
		return job.AckWith(ctx, zk.OpSet("/app/result", result, zk.AnyVersion)) // acknowledged and stored, or neither
	})
}

func boundedQueue(ctx context.Context, m zk.SessionSource, image []byte) error {
	images := recipes.NewQueue[[]byte](m, "/app/images")
	images.MaxItems = 100 // the same for all producers
	waiting, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err := images.Enqueue(waiting, image, recipes.EnqueueOptions{}) // waits for room
	if errors.Is(err, context.DeadlineExceeded) && !zk.MaybeApplied(err) {
		return nil // still full: shed the load
	}
	return err
}

func thumbnails(ctx context.Context, m zk.SessionSource, image []byte) error {
	thumbnails := &recipes.Queue[[]byte]{Session: m, Path: "/app/thumbnails", Codec: recipes.Raw{}} // no JSON encoding
	_, err := thumbnails.Enqueue(ctx, image, recipes.EnqueueOptions{})
	return err
}

func atMostOnce(ctx context.Context, m zk.SessionSource, notify func(text string)) error {
	notices := recipes.NewQueue[string](m, "/app/notices")
	for {
		text, err := notices.Take(ctx) // deleted before it is returned
		if _, undecodable := errors.AsType[*recipes.DecodeError](err); undecodable {
			log.Print(err) // the item stays in the queue
			continue
		} else if err != nil {
			return err
		}
		notify(text)
	}
}

func shardedQueue(ctx context.Context, m zk.SessionSource, work func(job string) error) error {
	jobs := recipes.NewShardedQueue[string](m, "/app/sharded") // a directory of Curator's QueueSharder
	if err := jobs.Put(ctx, "resize cat.jpg"); err != nil {
		return err
	}
	msg, err := jobs.Receive(ctx) // from any shard
	if err != nil {
		return err
	}
	defer msg.Close() // gives the job back after a panic
	if err := work(msg.Value); err != nil {
		return errors.Join(err, msg.Nack(ctx, 0)) // at once: shards have no delays
	}
	return msg.Ack(ctx)
}

func together(ctx context.Context, m zk.SessionSource, run string, compute func(context.Context) error) error {
	crew := recipes.NewDoubleBarrier(m, "/app/round/"+run, 3)
	return crew.Do(ctx, compute) // starts when three have entered, returns when all are done
}

func duringMaintenance(ctx context.Context, m zk.SessionSource, maintain func(context.Context) error) error {
	gate := recipes.NewBarrier(m, "/app/maintenance")
	return gate.Do(ctx, maintain) // elsewhere: gate.Wait(ctx)
}

func whenAllAreReady(ctx context.Context, m zk.SessionSource, run string) error {
	ready := recipes.NewLatch(m, "/app/ready/"+run, 3)
	if _, err := ready.CountDown(ctx); err != nil { // this part is ready
		return err
	}
	return ready.Wait(ctx) // so are the others
}

func giveOutNumbers(ctx context.Context, m zk.SessionSource, use func(id int64) error) error {
	ids := recipes.NewCounter(m, "/app/ids")
	block, err := ids.Block(ctx, 1000) // one write for a thousand numbers; ids.Add(ctx, 1) for a single one
	if err != nil {
		return err
	}
	for id, ok := block.Next(); ok; id, ok = block.Next() {
		if err := use(id); err != nil {
			return err
		}
	}
	return nil
}

func soOften(ctx context.Context, m zk.SessionSource, call func(context.Context) error) error {
	limit := recipes.NewRate(m, "/app/calls", 100, time.Second) // of all instances together, plus a burst of 100
	if err := limit.Wait(ctx, 1); err != nil {
		return err
	}
	return call(ctx)
}

func tooManyRequests(w http.ResponseWriter, r *http.Request, m zk.SessionSource, plan, user string, events int, per time.Duration, next http.Handler) {
	limit := recipes.NewRate(m, "/app/plans/"+plan+"/"+user, events, per)
	ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
	defer cancel()
	got, err := limit.Allow(ctx, 1)
	switch {
	case err != nil:
		http.Error(w, "try again later", http.StatusServiceUnavailable)
	case !got.OK:
		w.Header().Set("Retry-After", fmt.Sprintf("%.0f", math.Ceil(got.RetryAfter.Seconds())))
		w.WriteHeader(http.StatusTooManyRequests)
	default:
		next.ServeHTTP(w, r) // got.Remaining calls are left
	}
}

func offerService(ctx context.Context, m zk.SessionSource) error {
	services := recipes.NewRegistry[struct{}](m, "/services")
	here, err := services.Offer(ctx, "search", "10.0.0.7:9000", struct{}{})
	if err != nil {
		return err
	}
	defer here.Close()
	<-ctx.Done() // serve
	return nil
}

func useService(ctx context.Context, m zk.SessionSource, call func(addr string) error) error {
	search := recipes.NewRegistry[struct{}](m, "/services").Provider("search", nil) // round robin
	defer search.Close()
	return search.Do(ctx, func(ctx context.Context, in recipes.Instance[struct{}]) error { // picks from local memory
		return call(in.HostPort()) // an instance that keeps failing is skipped for a while
	})
}

func useOptionalService(ctx context.Context, hints *recipes.Provider[struct{}], call func(ctx context.Context, addr string) error) error {
	in, err := hints.Pick(ctx) // a Provider
	if errors.Is(err, recipes.ErrNoInstance) {
		return nil // all instances keep failing, or there is none: go on without hints
	} else if err != nil {
		return err
	}
	err = call(ctx, in.HostPort())
	if !recipes.Ended(ctx, err) { // the end of ctx is not the instance's fault
		hints.NoteResult(in, err)
	}
	return err
}

func severalZnodes(ctx context.Context, m zk.SessionSource) error {
	return recipes.Atomically(ctx, m, func(tx *recipes.Tx) error {
		next, _, err := tx.Get("/app/next")
		if err != nil {
			return err
		}
		if err := tx.Set("/app/current", next); err != nil {
			return err
		}
		return tx.Delete("/app/next")
	})
}

func askAllSites(ctx context.Context, m zk.SessionSource) (committed bool, err error) {
	transfers := recipes.NewTwoPhase(m, "/app/transfers")
	p, err := transfers.Propose(ctx, "transfer-17", []byte("5 from a to b"), "site-a", "site-b")
	if errors.Is(err, zk.ErrNodeExists) { // proposed before a restart
		p, err = transfers.Find(ctx, "transfer-17")
	}
	if err != nil {
		return false, err
	}
	return p.Decision(ctx) // true if all sites voted to commit
}

func takePart(ctx context.Context, m zk.SessionSource, prepare func([]byte) bool, finish func(id string, commit bool) error) error {
	for p, err := range recipes.NewTwoPhase(m, "/app/transfers").Proposals(ctx, "site-a") {
		if err != nil {
			return err
		}
		switch err := p.Vote(ctx, prepare(p.Request())); {
		case errors.Is(err, recipes.ErrDecided), errors.Is(err, recipes.ErrVoted), errors.Is(err, recipes.ErrBroken):
			// These errors are normal after a restart. Only the decision counts.
		case err != nil:
			return err
		}
		committed, err := p.Decision(ctx)
		if errors.Is(err, recipes.ErrBroken) {
			continue // the coordinator has just called Forget
		}
		if err != nil {
			return err
		}
		if err := finish(p.ID(), committed); err != nil {
			return err
		}
	}
	return nil
}

func migrateOnce(ctx context.Context, m zk.SessionSource) error {
	err := recipes.Migrate(ctx, m, "/app/migrations",
		recipes.Step{Name: "users", Ops: func(context.Context, *zk.Session) ([]zk.Op, error) {
			return []zk.Op{zk.OpCreate("/app/users", nil, zk.Persistent|zk.Parents)}, nil
		}},
		recipes.Step{Name: "limit of users", Ops: func(context.Context, *zk.Session) ([]zk.Op, error) {
			return []zk.Op{zk.OpCreate("/app/users/limit", []byte("10"), zk.Persistent)}, nil
		}},
	)
	if errors.Is(err, recipes.ErrUnknownStep) {
		return nil // a later release has run, and was perhaps rolled back
	}
	return err
}

func typedZnodes(ctx context.Context, m zk.SessionSource, use func(path, plan string) error) error {
	plans := recipes.NewModel[string](m, "/tenants/{tenant}/plan") // any type: JSON, or a codec of your own
	if err := plans.Put(ctx, "/tenants/acme/plan", "free"); err != nil {
		return err
	}
	var failed error
	for item, err := range plans.All(ctx) { // of all tenants, as of one zxid
		if err == nil {
			err = use(item.Path, item.Value)
		}
		failed = errors.Join(failed, err) // one bad tenant does not stop the others
	}
	return failed
}

func rulesForPaths(ctx context.Context, s *zk.Session) error {
	schema := &recipes.Schema{Closed: true, Rules: []recipes.Rule{
		{Pattern: "/tenants/{tenant}/conf", Ephemeral: recipes.Cannot, NoDelete: true},
		{Pattern: "/tenants/{tenant}/workers/*", Ephemeral: recipes.Must},
	}}
	_, err := schema.On(s).Create(ctx, "/tenants/acme/workers/7", nil, zk.Persistent)
	return err // a *recipes.SchemaError: nothing was sent
}

func ownRetries(ctx context.Context, call func(context.Context) error) error {
	for attempt := 0; ; attempt++ {
		if err := call(ctx); err == nil {
			return nil
		}
		if err := (recipes.Backoff{Max: 5 * time.Second}).Wait(ctx, attempt); err != nil {
			return err
		}
	}
}

func treeOfOurOwn(ctx context.Context, m zk.SessionSource) error {
	billing := recipes.NewTree(m, "/billing")
	if err := billing.Put(ctx, "/state", []byte("open")); err != nil { // /billing/state, created if missing
		return err
	}
	return recipes.NewLock(billing, "/lock").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		return ctx.Err()
	})
}

func closedTree(ctx context.Context, m zk.SessionSource, key []byte) error {
	secrets := recipes.NewTree(m, "/app/secrets").WithACL(zk.CreatorACL()...) // the identities of Config.Auth
	return secrets.Put(ctx, "/signing-key", key)
}

func fromInterProcessMutex(ctx context.Context, m zk.SessionSource, report func(context.Context) error) error {
	waiting, stopWaiting := context.WithTimeout(ctx, 10*time.Second)
	defer stopWaiting()
	h, err := recipes.NewLock(m, "/locks/report").Acquire(waiting)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil // another client holds it
	} else if err != nil {
		return err
	}
	defer h.Release(ctx)
	held, cancel := h.Context(ctx) // canceled if the lock is lost
	defer cancel()
	return report(held)
}

func fromKazooPartitioner(ctx context.Context, m *zk.Member, work func(context.Context, string, *recipes.Held) error) error {
	p := recipes.NewPartitioner(m, "/shards", "worker-7", []string{"a", "b", "c"})
	p.Assign = recipes.Deal // kazoo's assignment; all members must use the same
	return p.Run(ctx, work)
}

func fromEtcdElection(ctx context.Context, m zk.SessionSource, lead func(context.Context) error) error {
	l, err := recipes.NewElection(m, "/scheduler").Campaign(ctx, []byte("10.0.0.1:8080"))
	if err != nil {
		return err
	}
	defer l.Resign(ctx)
	if _, err := l.Fenced().Set(ctx, "/state", []byte("led"), zk.AnyVersion); err != nil {
		return err // recipes.ErrLost: another may lead by now, and nothing was written
	}
	held, cancel := l.Context(ctx)
	defer cancel()
	return lead(held) // held is canceled before another can lead
}

func enqueueForTenant(ctx context.Context, m zk.SessionSource, customer, event string) error {
	hooks := recipes.NewQueue[string](m, "/app/hooks")
	_, err := hooks.Enqueue(ctx, event, recipes.EnqueueOptions{Tenant: customer})
	return err
}

func workForTenants(ctx context.Context, m zk.SessionSource, deliver func(ctx context.Context, customer, event string) error) error {
	hooks, dead := recipes.NewQueue[string](m, "/app/hooks"), recipes.NewQueue[string](m, "/app/hooks-dead")
	retry := recipes.Retry[string]{Times: 10, Failed: dead, Timeout: 30 * time.Second}
	return hooks.Work(ctx, 16, retry, func(ctx context.Context, job *recipes.Message[string]) error {
		return deliver(ctx, job.Tenant(), job.Value)
	})
}

func limitTenants(ctx context.Context, m zk.SessionSource) error {
	hooks := recipes.NewQueue[string](m, "/app/hooks")
	if err := hooks.SetTenantLimit(ctx, 4); err != nil { // for each tenant, on all instances together
		return err
	}
	return hooks.Tenant("acme").SetLimit(ctx, 8) // except for this tenant
}

func largestTenants(ctx context.Context, m zk.SessionSource, w io.Writer) error {
	hooks := recipes.NewQueue[string](m, "/app/hooks")
	for tenant, err := range hooks.Tenants(ctx, recipes.TenantsOptions{Largest: 10}) {
		if err != nil {
			return err
		}
		fmt.Fprintln(w, tenant.Name, tenant.Jobs, tenant.Claimed, tenant.Paused)
	}
	return nil
}

func retryTenant(ctx context.Context, m zk.SessionSource, customer string) error {
	hooks, dead := recipes.NewQueue[string](m, "/app/hooks"), recipes.NewQueue[string](m, "/app/hooks-dead")
	if _, err := dead.Tenant(customer).Redrive(ctx, nil); err != nil {
		return err
	}
	_, err := hooks.Tenant(customer).RunNow(ctx, recipes.JobRetrying)
	return err
}

func obeyTenant(ctx context.Context, m zk.SessionSource, post func(ctx context.Context, customer, event string) (time.Duration, error)) error {
	hooks := recipes.NewQueue[string](m, "/app/hooks")
	return hooks.Work(ctx, 16, recipes.Retry[string]{}, func(ctx context.Context, job *recipes.Message[string]) error {
		retryAfter, err := post(ctx, job.Tenant(), job.Value)
		if retryAfter <= 0 { // the answer was not a 429
			return err
		}
		retryAfter = min(retryAfter, time.Hour)
		if job.Tenant() == "" { // a job without a tenant cannot be held
			return job.Nack(ctx, retryAfter)
		}
		if err := hooks.Tenant(job.Tenant()).Hold(ctx, retryAfter); err != nil {
			return err
		}
		return job.Nack(ctx, 0) // keeps its place, and uses up no attempt
	})
}

func paceTenants(ctx context.Context, m zk.SessionSource, deliver func(ctx context.Context, customer, event string) error) error {
	hooks := recipes.NewQueue[string](m, "/app/hooks")
	if err := hooks.SetTenantLimit(ctx, 1); err != nil {
		return err
	}
	return hooks.Work(ctx, 16, recipes.Retry[string]{}, func(ctx context.Context, job *recipes.Message[string]) error {
		if job.Tenant() != "" { // a job without a tenant cannot be held
			if err := hooks.Tenant(job.Tenant()).Hold(ctx, 200*time.Millisecond); err != nil { // 5 jobs a second
				return err
			}
		}
		return deliver(ctx, job.Tenant(), job.Value)
	})
}

func deleteTenant(ctx context.Context, m zk.SessionSource, customer string) error {
	hooks, dead := recipes.NewQueue[string](m, "/app/hooks"), recipes.NewQueue[string](m, "/app/hooks-dead")
	_, err := hooks.Tenant(customer).Delete(ctx, dead)
	return err
}

// Report is the job of a tenant's schedule.
type Report struct {
	Hour, Minute int
	Zone         string
	Due          time.Time
}

func nextRun(customer string, r Report) (Report, recipes.EnqueueOptions, error) {
	zone, err := time.LoadLocation(r.Zone)
	if err != nil {
		return r, recipes.EnqueueOptions{}, err
	}
	after := time.Now()
	if r.Due.After(after) { // this machine's clock is behind
		after = r.Due
	}
	r.Due, err = recipes.NextTick(recipes.Daily(r.Hour, r.Minute), after, zone)
	return r, recipes.EnqueueOptions{Tenant: customer, ID: "report/" + customer, Delay: time.Until(r.Due)}, err
}

func setSchedule(ctx context.Context, m zk.SessionSource, customer string, hour, minute int, zone string) error {
	first, options, err := nextRun(customer, Report{Hour: hour, Minute: minute, Zone: zone})
	if err != nil {
		return err
	}
	options.Replace = true
	_, err = recipes.NewQueue[Report](m, "/app/reports").Enqueue(ctx, first, options)
	return err
}

func workSchedules(ctx context.Context, m zk.SessionSource, send func(ctx context.Context, customer string, due time.Time) error) error {
	reports := recipes.NewQueue[Report](m, "/app/reports")
	return reports.Work(ctx, 8, recipes.Retry[Report]{}, func(ctx context.Context, job *recipes.Message[Report]) error {
		if err := send(ctx, job.Tenant(), job.Value.Due); err != nil {
			return err
		}
		next, options, err := nextRun(job.Tenant(), job.Value)
		if err != nil {
			return err
		}
		successor, err := reports.EnqueueOps(ctx, next, options)
		if err != nil {
			return err
		}
		return job.AckWith(ctx, successor...)
	})
}
