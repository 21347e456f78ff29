// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

type mail struct{ To, Text string }

func outbox(s zk.SessionSource) *recipes.Queue[mail] {
	return recipes.NewQueue[mail](s, "/service/mail")
}

// runMail sends the queued mail, up to four messages at a time on each
// instance. A message becomes a dead letter after three failed attempts, and a
// crash of its instance counts as a failed attempt. In the console you can move
// dead letters back to the queue (redrive them), and pause or limit the queue.
func runMail(ctx context.Context, m *zk.Member, j jobs) error {
	return outbox(m).Work(ctx, 4, recipes.Retry[mail]{
		Times:   3,
		Failed:  recipes.NewQueue[mail](m, "/service/mail-dead"),
		Timeout: time.Minute,      // for each attempt
		Grace:   10 * time.Second, // for running jobs to finish at shutdown
	}, j.send)
}

func send(_ context.Context, job *recipes.Message[mail]) error {
	if !strings.Contains(job.Value.To, "@") { // a retry would not help
		return fmt.Errorf("%w: %q is not an address", recipes.ErrGiveUp, job.Value.To)
	}
	log.Printf("mail to %q: %q", job.Value.To, job.Value.Text)
	job.Result = []byte("sent to " + job.Value.To)
	return nil
}

// mailer handles the HTTP requests below /mail.
type mailer struct{ outbox *recipes.Queue[mail] }

// queue enqueues a message. Messages to the same address are sent in order.
func (o mailer) queue(r *http.Request) (string, error) {
	welcome := mail{To: r.FormValue("to"), Text: "Welcome"}
	opt := recipes.EnqueueOptions{OrderKey: welcome.To}
	if key := r.FormValue("key"); key != "" {
		opt.Key = key                     // a repeated request adds no job, even after the mail is sent
		opt.ID, opt.Keep = key, time.Hour // lets status and cancel find the job
	}
	added, err := o.outbox.Enqueue(r.Context(), welcome, opt)
	return fmt.Sprintln("queued:", added), err
}

func (o mailer) status(r *http.Request) (string, error) {
	job, err := o.outbox.Job(r.Context(), r.PathValue("key"))
	return fmt.Sprintf("status: %s\nerror: %s\nresult: %s\n", job.Status, job.Error, job.Result), err
}

func (o mailer) cancel(r *http.Request) (string, error) {
	canceled, err := o.outbox.Cancel(r.Context(), r.PathValue("key"))
	return fmt.Sprintln("canceled:", canceled), err
}
