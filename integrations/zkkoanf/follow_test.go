// SPDX-License-Identifier: Apache-2.0

package zkkoanf_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkkoanf"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/zktest"
)

// twoSessions gives out its second session once the first has ended.
type twoSessions [2]*zk.Session

func (two twoSessions) Session(ctx context.Context) (*zk.Session, error) {
	// A call fails as soon as Close begins, and Session only once it has ended.
	if _, _, err := two[0].Exists(ctx, "/"); err == nil {
		return two[0], nil
	}
	return two[1].Session(ctx)
}

func TestProviderNoticesRefusalAndItsEnd(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must, eventually := testkit.Must, testkit.Poll(10*time.Millisecond, time.Minute)
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		_, err = s.Create(ctx, "/config", []byte("text"), zk.Persistent)
		must(t, err)
		p, err := zkkoanf.Znode(ctx, s, "/config")
		must(t, err)
		defer p.Close()
		allow := func(perm zk.Perm, want error) {
			_, err = s.SetACL(ctx, "/config", []zk.ACL{{Perm: perm, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)
			must(t, err)
			eventually(t, fmt.Sprint("a read does not return ", want), func() bool {
				_, err := p.ReadBytes()
				return errors.Is(err, want)
			})
		}
		allow(zk.PermAdmin, zk.ErrNoAuth)
		allow(zk.PermAll, nil)
	})
}

// A provider that an ACL has locked out gives up its watch, and needs room for the next.
func TestProviderOutlastsTheLimitOfWatches(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must, eventually := testkit.Must, testkit.Poll(10*time.Millisecond, time.Minute)
		s, err := c.Member(0).NewSession(ctx, zk.SessionConfig{MaxWatches: 8})
		must(t, err)
		_, err = s.Create(ctx, "/config", []byte("old"), zk.Persistent)
		must(t, err)
		first, err := c.Member(0).NewSession(ctx, zk.SessionConfig{})
		must(t, err)
		p, err := zkkoanf.Znode(ctx, twoSessions{first, s}, "/config")
		must(t, err)
		defer p.Close()

		unreadable := []zk.ACL{{Perm: zk.PermWrite | zk.PermAdmin, Scheme: "world", ID: "anyone"}}
		_, err = s.Txn(ctx, zk.OpSetACL("/config", unreadable, zk.AnyVersion), zk.OpSet("/config", []byte("new"), zk.AnyVersion))
		must(t, err)
		must(t, first.Close()) // the next session has the limit
		eventually(t, "the provider keeps its watch", func() bool {
			_, err := p.ReadBytes()
			return errors.Is(err, zk.ErrNoAuth) && c.Member(0).Stats().Watches == 0
		})
		watching, lift := context.WithTimeout(ctx, 30*time.Second)
		defer lift()
		for i := 0; err == nil; i++ {
			_, _, _, err = s.ExistsW(watching, fmt.Sprint("/other-", i))
		}
		_, err = s.SetACL(ctx, "/config", zk.OpenACL(), zk.AnyVersion)
		must(t, err)
		<-watching.Done()
		eventually(t, "the provider has stopped following", func() bool {
			data, _ := p.ReadBytes()
			return string(data) == "new"
		})
	})
}
