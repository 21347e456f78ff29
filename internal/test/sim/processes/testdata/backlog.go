// SPDX-License-Identifier: Apache-2.0

// TestServiceLivesThroughABacklog adds this file to examples/tutorial.

package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// provider keeps a connection for each worker.
var provider = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 4}}

// postMail sends a mail through the test's provider, and quotes its error page.
func postMail(ctx context.Context, m mail) error {
	req, err := http.NewRequestWithContext(ctx, "POST", os.Getenv("MAIL_PROVIDER"), strings.NewReader(m.To))
	if err != nil {
		return err
	}
	resp, err := provider.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", resp.Status, page)
	}
	return err
}

// withLock adds a request that acquires and releases a lock.
func withLock(m *zk.Member, rest http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", rest)
	mux.Handle("POST /lock", action(func(ctx context.Context, _ string) error {
		return recipes.NewLock(m, "/mailer/lock").Do(ctx, func(context.Context, *recipes.Held) error { return nil })
	}))
	return mux
}
