// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"context"
	"net/http"
	"slices"
	"time"
)

// ask calls the REST API of the pod at ip.
func (c *cluster) ask(limit time.Duration, method, ip, path string, into any) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), limit)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, "http://"+ip+":8080/zk/api/v1/"+path, nil)
	if err != nil {
		return err
	}
	r.SetBasicAuth("root", c.password)
	body, err := successful(podClient.Do(r))
	return decode(body, err, into)
}

// voters returns the pods that have a vote, as a ready one knows them.
func (c *cluster) voters() []pod {
	c.t.Helper()
	var got struct{ Members []member }
	c.awaitPods(1, "answer", func(p pod) bool {
		return got.Members == nil && p.ready() && c.ask(attemptTime, "GET", p.Status.PodIP, "members", &got) == nil
	})
	return c.podsThat(func(p pod) bool { return slices.Contains(got.Members, member{ID: p.Name, Voter: true}) })
}

type member struct {
	ID    string
	Voter bool
}
