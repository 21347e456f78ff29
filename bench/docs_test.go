// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// leadOnPage is the etcd code in docs/from-etcd.md.
func leadOnPage(ctx context.Context, client *clientv3.Client, lead func(ctx context.Context) error) error {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
	if err != nil {
		return err
	}
	defer session.Close()
	election := concurrency.NewElection(session, "/scheduler")
	if err := election.Campaign(ctx, "10.0.0.1:8080"); err != nil {
		return err
	}
	defer election.Resign(ctx)
	mine := clientv3.Compare(clientv3.CreateRevision(election.Key()), "=", election.Rev())
	if resp, err := client.Txn(ctx).If(mine).Then(clientv3.OpPut("/state", "led")).Commit(); err != nil {
		return err
	} else if !resp.Succeeded {
		return errors.New("another leads by now")
	}
	held, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		<-session.Done()
		cancel()
	}()
	return lead(held)
}

// The guides' code for other systems runs as shown. TestPrograms runs the code
// for Curator.
func TestGuidesCodeForOtherSystemsRuns(t *testing.T) {
	for page, source := range map[string]string{"from-etcd.md golang": "docs_test.go", "zookeeper/from-curator.md java": "java/Programs.java"} {
		page, language, _ := strings.Cut(page, " ")
		text := func(name string) string {
			b, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			return string(b)
		}
		plain := regexp.MustCompile(`(?m)^\s+`)
		block := regexp.MustCompile("(?ms)^```" + language + "\n(.*?)^```$").FindStringSubmatch(text(filepath.Join("..", "docs", page)))
		if block == nil || !strings.Contains(plain.ReplaceAllString(text(source), ""), plain.ReplaceAllString(block[1], "")) {
			t.Errorf("%s does not have the block of docs/%s", source, page)
		}
	}
	led := errors.New("led")
	if err := leadOnPage(t.Context(), openEtcd(t)[0], func(context.Context) error { return led }); err != led {
		t.Error(err)
	}
}
